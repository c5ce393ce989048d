// The state machine, and its snapshots.

package main

import (
	"encoding/json"
	"strings"

	pb "go.etcd.io/etcd/raft/raftpb"
	"mutant"
)

type machine struct {
	Values []string
	Lists  map[string][]string
	Seen   map[string]bool // the keys of applied requests, since a retry may be in the log twice
}

var (
	state                  = machine{Lists: map[string][]string{}, Seen: map[string]bool{}}
	applied, snapshotIndex uint64
)

// parse returns the key and the words of an entry's request. A leader's no-op has neither.
func parse(entry pb.Entry) (key string, words []string) {
	key, line, _ := strings.Cut(string(entry.Data), " ")
	return key, strings.Fields(line)
}

func apply(entry pb.Entry) {
	applied = entry.Index
	key, words := parse(entry)
	if key == "" {
		return
	}
	if !state.Seen[key] || mutant.Differs("applies-twice") {
		if words[0] == "append" {
			state.Lists[words[1]] = append(state.Lists[words[1]], words[2])
		} else {
			state.Values = append(state.Values, words[1])
		}
	}
	state.Seen[key] = true
	finish(key, ok(query(words)))
}

func ok(values []string) string {
	return strings.Join(append([]string{"ok"}, values...), " ")
}

// query returns the values with which the current state answers a request.
func query(words []string) []string {
	switch words[0] {
	case "write":
		return nil
	case "append":
		return state.Lists[words[1]]
	case "read_all":
		return state.Values
	}
	for _, value := range state.Values {
		if value == words[1] {
			return []string{value}
		}
	}
	return nil
}

func install(snapshot pb.Snapshot) {
	applied, snapshotIndex = snapshot.Metadata.Index, snapshot.Metadata.Index
	if !mutant.Differs("snapshot-without-state") {
		state = machine{}
		must(json.Unmarshal(snapshot.Data, &state))
	}
}

func compact() {
	if applied-snapshotIndex > *snapshotEntries {
		data, _ := json.Marshal(state)
		store.CreateSnapshot(applied, &members, data)
		store.Compact(applied - *snapshotEntries/2)
		snapshotIndex = applied
	}
}
