package main

import (
	"encoding/json"
	"io"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

// The key of the list that "write" extends. The keys of "append" are numbers.
const written = "written"

// state is the replicated state machine: a list of values for each key.
type state struct {
	sync.Mutex
	lists map[string][]string
}

func (s *state) Apply(entry *raft.Log) interface{} {
	s.Lock()
	defer s.Unlock()
	switch words := strings.Fields(string(entry.Data)); words[0] {
	case "write":
		s.lists[written] = append(s.lists[written], words[1])
	case "read":
		for _, value := range s.lists[written] {
			if value == words[1] {
				return value
			}
		}
	case "append":
		key, value := words[1], words[2]
		if value != "0" {
			s.lists[key] = append(s.lists[key], value)
		}
		return strings.Join(s.lists[key], " ")
	}
	return ""
}

func (s *state) readAll() string {
	s.Lock()
	defer s.Unlock()
	return strings.Join(s.lists[written], " ")
}

func (s *state) Snapshot() (raft.FSMSnapshot, error) {
	s.Lock()
	defer s.Unlock()
	data, err := json.Marshal(s.lists)
	return snapshot(data), err
}

func (s *state) Restore(source io.ReadCloser) error {
	var lists map[string][]string
	if err := json.NewDecoder(source).Decode(&lists); err != nil {
		return err
	}
	s.Lock()
	defer s.Unlock()
	s.lists = lists
	return nil
}

type snapshot []byte

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}
