package main

import (
	"bufio"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// stream is TCP between DNS names. It accepts no peer until the server is ready.
//
// A server greets each caller with its name, because the library never checks whom it has reached.
// Without that, a candidate whose peer's name points to itself counts its own vote twice.
type stream struct {
	net.Listener
	name  address
	ready chan struct{}
}

func (s stream) Addr() net.Addr { return s.name }

func (s stream) Accept() (net.Conn, error) {
	<-s.ready
	conn, err := s.Listener.Accept()
	if err == nil {
		fmt.Fprintln(conn, s.name)
	}
	return conn, err
}

func (stream) Dial(peer raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	conn, err := net.DialTimeout("tcp4", string(peer), timeout)
	if err != nil {
		return nil, err
	}
	conn.SetReadDeadline(time.Now().Add(timeout))
	name, err := bufio.NewReader(conn).ReadString('\n')
	if err == nil && name != string(peer)+"\n" {
		err = fmt.Errorf("dialed %s, but reached %q", peer, name)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, conn.SetReadDeadline(time.Time{})
}

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }
