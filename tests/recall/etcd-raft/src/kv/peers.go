// A server sends on one connection to each peer. The peer answers with a byte now and then, and silence closes it.

package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"log"
	"net"
	"os"
	"time"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
	"mutant"
)

var queues = map[uint64]chan pb.Message{}

func send(messages []pb.Message) {
	for _, m := range messages {
		if m.Type == pb.MsgVote {
			log.Printf("sent a vote for %d in term %d", m.From, m.Term)
		} else if m.Type == pb.MsgVoteResp && !m.Reject {
			log.Printf("sent a vote for %d in term %d", m.To, m.Term)
		}
		enqueue(queues[m.To], m)
	}
}

func enqueue(queue chan pb.Message, m pb.Message) {
	select {
	case queue <- m:
	default:
		if m.Type == pb.MsgSnap { // the library resends everything else by itself
			go reportLoss(m.To)
		}
	}
}

func reportLoss(peer uint64) {
	work <- func() {
		node.ReportSnapshot(peer, raft.SnapshotFailure)
		node.ReportUnreachable(peer)
	}
}

func sendTo(peer uint64, address string, queue chan pb.Message) {
	var conn net.Conn
	for m := range queue {
		if conn == nil {
			conn = dial(address)
		}
		if conn == nil {
			for len(queue) > 0 {
				<-queue
			}
			reportLoss(peer)
			continue
		}
		data, _ := m.Marshal()
		if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)); err != nil {
			conn.Close()
			conn = nil
			enqueue(queue, m)
		} else if m.Type == pb.MsgSnap {
			work <- func() { node.ReportSnapshot(peer, raft.SnapshotFinish) }
		}
	}
}

func dial(address string) net.Conn {
	dialer := net.Dialer{Timeout: *election, KeepAlive: -1}
	if mutant.On("no-peer-timeout") {
		dialer.Timeout = 0
	}
	conn, err := dialer.Dial("tcp", address)
	if err != nil {
		return nil
	}
	go closeWhenSilent(conn)
	return conn
}

func closeWhenSilent(conn net.Conn) {
	defer conn.Close()
	buffer := make([]byte, 64)
	for {
		conn.SetReadDeadline(time.Now().Add(3 * *election))
		if _, err := conn.Read(buffer); err != nil && !(os.IsTimeout(err) && mutant.Differs("no-peer-timeout")) {
			return
		}
	}
}

func servePeers() {
	listener, err := net.Listen("tcp", ":7000")
	must(err)
	for {
		conn, err := listener.Accept()
		must(err)
		go keepAlive(conn)
		go receive(conn)
	}
}

func keepAlive(conn net.Conn) {
	for !mutant.On("no-peer-timeout") {
		time.Sleep(*election / 2)
		if _, err := conn.Write([]byte{0}); err != nil {
			return
		}
	}
}

func receive(conn net.Conn) {
	defer conn.Close()
	input := bufio.NewReader(conn)
	for {
		var size uint32
		if binary.Read(input, binary.BigEndian, &size) != nil || size > 1<<26 {
			return
		}
		var m pb.Message
		data := make([]byte, size)
		if _, err := io.ReadFull(input, data); err != nil || m.Unmarshal(data) != nil || m.To != *id {
			return
		}
		work <- func() { node.Step(m) }
	}
}
