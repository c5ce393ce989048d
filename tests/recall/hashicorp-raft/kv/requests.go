package main

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

type server struct {
	node    *raft.Raft
	state   *state
	timeout time.Duration
}

// handle answers the one request of a connection.
func (s *server) handle(conn net.Conn) {
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(time.Minute))
	if request, err := bufio.NewReader(conn).ReadString('\n'); err == nil {
		fmt.Fprintln(conn, s.answer(strings.TrimSpace(request)))
	}
}

func (s *server) answer(request string) string {
	verb, arguments, _ := strings.Cut(request, " ")
	id, host, _ := strings.Cut(arguments, " ")
	switch verb {
	case "write", "read", "append":
		if leader := string(s.node.Leader()); leader != "" && s.node.State() != raft.Leader {
			return send(strings.TrimSuffix(leader, raftPort), "forwarded "+request, s.timeout)
		}
		return s.apply(request)
	case "forwarded":
		return s.apply(arguments)
	case "read_all":
		return "ok " + s.state.readAll()
	case "members":
		return "ok " + s.members()
	case "step_down":
		return outcome(s.node.LeadershipTransfer())
	case "add":
		return outcome(s.node.AddVoter(raft.ServerID(id), raftAddress(host), 0, s.timeout))
	case "remove":
		return outcome(s.node.RemoveServer(raft.ServerID(id), 0, s.timeout))
	}
	return "fail unknown request"
}

// apply sends a request through the log. Reads take this path too, which makes them linearizable.
func (s *server) apply(request string) string {
	future := s.node.Apply([]byte(request), s.timeout)
	if future.Error() != nil {
		return outcome(future)
	}
	return fmt.Sprint("ok ", future.Response())
}

func (s *server) members() string {
	var ids []string
	for _, member := range s.node.GetConfiguration().Configuration().Servers {
		ids = append(ids, string(member.ID))
	}
	return strings.Join(ids, " ")
}

// outcome waits for a future. It answers "fail" only if the request never reached the log.
func outcome(future raft.Future) string {
	switch err := future.Error(); err {
	case nil:
		return "ok"
	case raft.ErrNotLeader, raft.ErrEnqueueTimeout, raft.ErrLeadershipTransferInProgress:
		return "fail " + err.Error()
	default:
		return "info " + err.Error()
	}
}
