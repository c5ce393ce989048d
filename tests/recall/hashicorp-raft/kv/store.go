package main

import (
	"fmt"
	"log"
	"os"

	"github.com/boltdb/bolt"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

const (
	storePath   = dataDir + "/raft.db"
	termKey     = "CurrentTerm"
	voteKey     = "LastVoteCand"
	voteTermKey = "LastVoteTerm"
)

// store logs each term and vote once it is on disk, because the library logs neither.
type store struct{ *raftboltdb.BoltStore }

func (s store) SetUint64(key []byte, value uint64) error {
	err := s.BoltStore.SetUint64(key, value)
	if err == nil && string(key) == termKey {
		log.Printf("kv: in term %d", value)
	}
	return err
}

func (s store) Set(key, value []byte) error {
	err := s.BoltStore.Set(key, value)
	if err == nil && string(key) == voteKey {
		log.Printf("kv: voted for %s in term %d", value, s.number(voteTermKey))
	}
	return err
}

func (s store) number(key string) uint64 {
	return must(s.GetUint64([]byte(key)))
}

// syncDataDir makes the names of new files durable, which Bolt leaves to its caller.
func syncDataDir() {
	dir := must(os.Open(dataDir))
	defer dir.Close()
	check(dir.Sync())
}

func printStored() {
	must(os.Stat(storePath)) // Bolt would create it
	s := store{must(raftboltdb.New(raftboltdb.Options{Path: storePath, BoltOptions: &bolt.Options{ReadOnly: true}}))}
	if vote, err := s.Get([]byte(voteKey)); err == nil {
		fmt.Printf("voted for %s in term %d\n", vote, s.number(voteTermKey))
	}
	fmt.Printf("current term %d\n", s.number(termKey))
}
