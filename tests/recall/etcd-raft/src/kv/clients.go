// Requests and answers are the lines of a driver (docs/system-files.md), and "resign".

package main

import (
	"bufio"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os"
	"strings"

	"go.etcd.io/etcd/raft"
)

const (
	clientAddress = "127.0.0.1:7001"
	requestTicks  = 5 * electionTicks
)

type request struct {
	key, line string
	readIndex uint64
	ticks     int
	answer    chan string
}

var waiting = map[string]*request{}

func isWrite(line string) bool {
	return strings.HasPrefix(line, "write ") || strings.HasPrefix(line, "append ") && !strings.HasSuffix(line, " 0")
}

// unanswered is the outcome of a request that may have reached the log.
func unanswered(line string) string {
	if isWrite(line) {
		return "info"
	}
	return "fail"
}

func serveClients() {
	must(http.ListenAndServe(clientAddress, http.HandlerFunc(func(w http.ResponseWriter, h *http.Request) {
		if line, err := io.ReadAll(h.Body); err == nil {
			r := &request{key: fmt.Sprintf("%x", rand.Uint64()), line: string(line), answer: make(chan string, 1)}
			work <- func() { begin(r) }
			io.WriteString(w, <-r.answer)
		}
	})))
}

func begin(r *request) {
	waiting[r.key] = r
	if r.line == "resign" {
		if leader == *id {
			node.TransferLeader(*id%uint64(len(members.Voters)) + 1)
		}
		finish(r.key, "ok")
	} else if leader == raft.None || submit(r) != nil {
		finish(r.key, "fail no leader")
	}
}

func submit(r *request) error {
	if isWrite(r.line) {
		return node.Propose([]byte(r.key + " " + r.line))
	}
	// The library matches heartbeats to reads by this context, so a retry needs a new one.
	node.ReadIndex([]byte(fmt.Sprintf("%s %d", r.key, term)))
	return nil
}

func finish(key, answer string) {
	if r := waiting[key]; r != nil {
		r.answer <- answer
		delete(waiting, key)
	}
}

func answerReads(confirmed []raft.ReadState) {
	for _, read := range confirmed {
		if key, _, _ := strings.Cut(string(read.RequestCtx), " "); waiting[key] != nil {
			waiting[key].readIndex = read.Index
		}
	}
	for key, r := range waiting {
		if r.readIndex > 0 && r.readIndex <= applied {
			finish(key, ok(query(strings.Fields(r.line))))
		}
	}
}

func expireRequests() {
	for key, r := range waiting {
		if r.ticks++; r.ticks > requestTicks {
			finish(key, unanswered(r.line)+" timeout")
		}
	}
}

func runClient() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(ask(lines.Text()))
	}
}

func ask(line string) string {
	if response, err := http.Post("http://"+clientAddress, "text/plain", strings.NewReader(line)); err == nil {
		defer response.Body.Close()
		if answer, err := io.ReadAll(response.Body); err == nil {
			return string(answer)
		}
	}
	return unanswered(line) + " no connection"
}
