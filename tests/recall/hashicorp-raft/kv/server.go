package main

import (
	"flag"
	"log"
	"net"
	"os"
	"strings"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

func serve(args []string) {
	config := raft.DefaultConfig()
	id := flag.String("id", "", "this server's id")
	host := flag.String("host", "", "the name by which the others reach it")
	peers := flag.String("bootstrap", "", "the first members, as ID=HOST,...; empty for a server that joins")
	flag.DurationVar(&config.ElectionTimeout, "election", config.ElectionTimeout, "the election timeout")
	flag.Uint64Var(&config.SnapshotThreshold, "snapshot", config.SnapshotThreshold, "entries between snapshots")
	flag.Uint64Var(&config.TrailingLogs, "trailing", config.TrailingLogs, "entries to keep after a snapshot")
	flag.IntVar(&config.MaxAppendEntries, "batch", config.MaxAppendEntries, "maximum entries in a message")
	check(flag.CommandLine.Parse(args))
	config.LocalID = raft.ServerID(*id)
	config.HeartbeatTimeout = config.ElectionTimeout
	config.LeaderLeaseTimeout = config.ElectionTimeout / 2
	config.SnapshotInterval = config.ElectionTimeout
	config.ShutdownOnRemove = false
	config.LogLevel = "INFO"

	s := start(config, *host, *peers)
	clients := must(net.Listen("tcp4", clientPort))
	for {
		go s.handle(must(clients.Accept()))
	}
}

func start(config *raft.Config, host, peers string) *server {
	s := &server{state: &state{lists: map[string][]string{}}, timeout: 2 * config.ElectionTimeout}
	disk := store{must(raftboltdb.NewBoltStore(storePath))}
	snapshots := must(raft.NewFileSnapshotStore(dataDir, 2, os.Stderr))
	syncDataDir()
	links := stream{must(net.Listen("tcp4", raftPort)), address(host + raftPort), make(chan struct{})}
	transport := raft.NewNetworkTransport(links, 3, s.timeout, os.Stderr)
	if peers != "" && !must(raft.HasExistingState(disk, disk, snapshots)) {
		check(raft.BootstrapCluster(config, disk, disk, snapshots, transport, parsePeers(peers)))
	}
	s.node = must(raft.NewRaft(config, s.state, disk, disk, snapshots, transport))
	// The optional fast path for heartbeats races with the main loop for the term and the role.
	transport.SetHeartbeatHandler(nil)
	// A filter runs within the main loop, so the term is still that of the observation.
	s.node.RegisterObserver(raft.NewObserver(nil, false, func(observation *raft.Observation) bool {
		if change, ok := observation.Data.(raft.LeaderObservation); ok {
			logLeader(change.Leader, transport.LocalAddr(), s.node.Stats()["term"])
		}
		return false
	}))
	close(links.ready)
	return s
}

func logLeader(leader, self raft.ServerAddress, term string) {
	switch leader {
	case "":
		log.Print("kv: no leader")
	case self:
		log.Printf("kv: leading in term %s", term)
	default:
		log.Printf("kv: following %s in term %s", leader, term)
	}
}

func parsePeers(peers string) (members raft.Configuration) {
	for _, peer := range strings.Split(peers, ",") {
		id, host, _ := strings.Cut(peer, "=")
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raftAddress(host)})
	}
	return members
}

func raftAddress(host string) raft.ServerAddress { return raft.ServerAddress(host + raftPort) }
