// Command kv is a small replicated store on hashicorp/raft.
//
//	kv serve FLAGS   runs a server
//	kv client        sends each line of stdin to this host's server, and prints the answer
//	kv ask REQUEST   sends one request; exits with 0 for "ok", 3 for "fail" and 1 for "info"
//	kv stored        prints the term and the vote of a stopped server
package main

import (
	"bufio"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"
)

const (
	raftPort   = ":7000"
	clientPort = ":7001"
	dataDir    = "data"
)

func main() {
	log.SetFlags(log.LstdFlags | log.Lmicroseconds)
	switch os.Args[1] {
	case "serve":
		serve(os.Args[2:])
	case "client":
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			fmt.Println(send("127.0.0.1", lines.Text(), time.Hour))
		}
	case "ask":
		outcome, text, _ := strings.Cut(send("127.0.0.1", strings.Join(os.Args[2:], " "), 4*time.Second), " ")
		fmt.Println(text)
		os.Exit(map[string]int{"ok": 0, "fail": 3, "info": 1}[outcome])
	case "stored":
		printStored()
	default:
		log.Fatalf("unknown command %q", os.Args[1])
	}
}

// send returns a server's answer to one request. It never retries.
func send(host, request string, timeout time.Duration) string {
	conn, err := net.DialTimeout("tcp4", host+clientPort, timeout)
	if err != nil {
		return "fail " + err.Error()
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(timeout))
	fmt.Fprintln(conn, request)
	answer, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return "info " + err.Error()
	}
	return strings.TrimSpace(answer)
}

func check(err error) {
	if err != nil {
		log.Fatal("kv: fatal: ", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
