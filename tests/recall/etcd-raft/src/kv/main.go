// A small replicated store on etcd's raft library, with CheckQuorum and without PreVote.
//
//	kv -id 1 -peers A,B,C    runs a server
//	kv client                passes each line of its input to this host's server, and prints the answer
//	kv stored                prints the term and the vote that are on the disk
//
// One goroutine owns the node, the log and the state. All others send it functions through `work`.
package main

import (
	"flag"
	"fmt"
	"log"
	"math/rand"
	"strings"
	"time"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
	"mutant"
)

const electionTicks = 10

var (
	id              = flag.Uint64("id", 0, "this server's place in -peers, from 1")
	peers           = flag.String("peers", "", "the addresses of all servers")
	election        = flag.Duration("election", time.Second, "the election timeout")
	snapshotEntries = flag.Uint64("snapshot-entries", 10000, "the number of entries between two snapshots")
	batchBytes      = flag.Uint64("batch-bytes", 4096, "the maximum size of the entries in one message")

	node         *raft.RawNode
	members      pb.ConfState
	work         = make(chan func(), 4096)
	leader, term uint64
)

func main() {
	switch flag.Parse(); flag.Arg(0) {
	case "client":
		runClient()
	case "stored":
		records, _ := readWAL()
		hard := lastHardState(records)
		fmt.Println("term", hard.Term, "vote", hard.Vote)
	default:
		start()
		loop()
	}
}

func must(err error) {
	if err != nil {
		log.Fatal("fatal: ", err)
	}
}

func start() {
	log.SetFlags(log.Lmicroseconds)
	raft.SetLogger(&raft.DefaultLogger{Logger: log.Default()})
	rand.Seed(time.Now().UnixNano() + int64(*id))
	for i, address := range strings.Split(*peers, ",") {
		peer := uint64(i + 1)
		members.Voters = append(members.Voters, peer)
		queues[peer] = make(chan pb.Message, 4096)
		go sendTo(peer, address, queues[peer])
	}
	load()
	var err error
	node, err = raft.NewRawNode(&raft.Config{
		ID: *id, ElectionTick: electionTicks, HeartbeatTick: 1, CheckQuorum: true, Storage: store, Applied: applied,
		MaxSizePerMsg: *batchBytes, MaxCommittedSizePerReady: 1 << 20, MaxInflightMsgs: 256,
	})
	must(err)
	go servePeers()
	go serveClients()
}

func loop() {
	ticks := time.Tick(*election / electionTicks)
	for {
		select {
		case task := <-work:
			task()
			for len(work) > 0 {
				(<-work)()
			}
		case <-ticks:
			node.Tick()
			expireRequests()
		}
		for node.HasReady() {
			handle(node.Ready())
		}
	}
}

func handle(ready raft.Ready) {
	if ready.MustSync && len(ready.Messages) > 0 && mutant.Differs("answers-before-sync") {
		send(ready.Messages)
		persist(ready)
	} else {
		persist(ready)
		send(ready.Messages)
	}
	for _, entry := range ready.Entries {
		if key, _ := parse(entry); waiting[key] != nil && mutant.Differs("acks-before-commit") {
			finish(key, "ok")
		}
	}
	for _, entry := range ready.CommittedEntries {
		apply(entry)
	}
	answerReads(ready.ReadStates)
	node.Advance(ready)
	compact()
	noteLeader()
}

// noteLeader logs a change of leader, and retries the open requests with the new one.
func noteLeader() {
	status := node.BasicStatus()
	if status.Lead == leader && status.Term == term {
		return
	}
	leader, term = status.Lead, status.Term
	if leader == raft.None {
		log.Printf("no leader in term %d", term)
		return
	}
	if leader != *id {
		log.Printf("following %d in term %d", leader, term)
	}
	for _, r := range waiting {
		submit(r)
	}
}
