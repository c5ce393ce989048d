// The write-ahead log has one line of JSON for each Ready. A run is short, so only the log in memory is compacted.

package main

import (
	"bytes"
	"encoding/json"
	"log"
	"os"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
	"mutant"
)

const walPath = "data/wal"

var (
	store = raft.NewMemoryStorage()
	wal   *os.File
)

type record struct {
	Hard     *pb.HardState `json:",omitempty"`
	Snapshot *pb.Snapshot  `json:",omitempty"`
	Entries  []pb.Entry    `json:",omitempty"`
}

// readWAL returns the records before the first torn one, and their size.
func readWAL() (records []record, size int64) {
	data, err := os.ReadFile(walPath)
	if !os.IsNotExist(err) {
		must(err)
	}
	for _, line := range bytes.SplitAfter(data, []byte("\n")) {
		var r record
		if !bytes.HasSuffix(line, []byte("\n")) || json.Unmarshal(line, &r) != nil {
			break
		}
		records, size = append(records, r), size+int64(len(line))
	}
	return records, size
}

func lastHardState(records []record) pb.HardState {
	hard := pb.HardState{Term: 1, Commit: 1}
	for _, r := range records {
		if r.Hard != nil {
			hard = *r.Hard
		}
	}
	return hard
}

func lastTerm() uint64 {
	index, _ := store.LastIndex()
	last, _ := store.Term(index)
	return last
}

func load() {
	store.ApplySnapshot(pb.Snapshot{Metadata: pb.SnapshotMetadata{Index: 1, Term: 1, ConfState: members}})
	applied = 1
	records, size := readWAL()
	for _, r := range records {
		remember(r)
	}
	hard := lastHardState(records)
	if mutant.On("term-not-stored") {
		hard.Term = lastTerm()
	}
	store.SetHardState(hard)
	folder, err := os.Open("data")
	must(err)
	defer folder.Close()
	wal, err = os.OpenFile(walPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	must(err)
	must(wal.Truncate(size))
	sync(wal)
	sync(folder)
}

func remember(r record) {
	if r.Snapshot != nil {
		store.ApplySnapshot(*r.Snapshot)
		install(*r.Snapshot)
	}
	store.Append(r.Entries)
}

func persist(ready raft.Ready) {
	r := record{Entries: ready.Entries}
	if !raft.IsEmptySnap(ready.Snapshot) {
		r.Snapshot = &ready.Snapshot
		log.Print("installing the leader's snapshot")
	}
	remember(r)
	if hard := ready.HardState; !raft.IsEmptyHardState(hard) {
		if hard.Vote != raft.None && mutant.Differs("vote-not-stored") {
			hard.Vote = raft.None
		}
		if (hard.Term != lastTerm() || hard.Vote != raft.None) && mutant.Differs("term-not-stored") {
			hard.Term, hard.Vote = lastTerm(), raft.None
		}
		r.Hard = &hard
	}
	if r.Hard == nil && r.Snapshot == nil && len(r.Entries) == 0 {
		return
	}
	must(json.NewEncoder(wal).Encode(r))
	if ready.MustSync || r.Snapshot != nil {
		sync(wal)
	}
}

func sync(file *os.File) {
	if !mutant.Differs("never-syncs") {
		must(file.Sync())
	}
}
