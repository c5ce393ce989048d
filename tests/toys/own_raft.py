"""Raft's election over UDP, as somebody might write it, in several wordings: `own_raft.py WORDING ME PEER...`.

It is correct, and keeps its term and its vote on disk.  With AMNESIA=1 it does not.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

PORT, BEAT_S, TIMEOUT_S = 7000, 0.25, 1.5
WORDINGS = {
    "plain": {
        "": "2026-01-05 {clock},123 INFO ",
        "start": "Node {me} starting as follower, election timeout 1500 ms",
        "candidate": "Node {me} starting election for term {term}",
        "leader": "Node {me} became leader for term {term}",
        "follower": "Node {me} stepping down, saw term {term}",
        "knows": "Node {me} recognizes leader {peer} for term {term}",
        "vote": "Node {me} voted for {peer} in term {term}",
    },
    "numbers": {
        "": "2026/01/05 {clock} raft.go:88: [Node {sid}] ",
        "start": "listening on :7000",
        "candidate": "Election timeout! Becoming CANDIDATE (term {term})",
        "leader": "🎉 Won the election with 2/3 votes! I am the LEADER (term {term})",
        "follower": "Higher term seen ({old} -> {term}), reverting to FOLLOWER",
        "beat": "Sending heartbeat to follower {peer_sid}",
        "heard": "Received heartbeat from leader {peer_sid} (term {term})",
        "reject": "Rejected heartbeat from stale leader {peer_sid}",
    },
    "logfmt": {
        "": "time=2026-01-05T{clock}Z level=INFO ",
        "start": 'msg="server up" id={me} term={term}',
        "candidate": 'msg="state change" id={me} from={was} to=candidate term={term} last_log_term=0',
        "leader": 'msg="state change" id={me} from={was} to=leader term={term} last_log_term=0',
        "follower": 'msg="state change" id={me} from={was} to=follower term={term} last_log_term=0',
        "knows": 'msg="leader changed" id={me} leader={peer}:7000 term={term}',
    },
    "json": {
        "start": '{{"node":{index},"time":"{clock}","message":"started"}}',
        "candidate": '{{"node":{index},"currentTerm":{term},"time":"{clock}","message":"becomeCandidate"}}',
        "leader": '{{"node":{index},"currentTerm":{term},"time":"{clock}","message":"becomeLeader"}}',
        "knows": '{{"node":{index},"currentTerm":{term},"leaderId":{peer_index},"message":"becomeFollower"}}',
        "vote": '{{"node":{index},"candidateId":{peer_index},"currentTerm":{term},"message":"vote granted"}}',
    },
    "labels": {
        "": "{clock} S{index} T{term} [{role}] ",
        "start": "boot",
        "candidate": "asking for votes",
        "leader": "got a majority",
        "follower": "term is out of date",
        "beat": "-> S{peer_index} AppendEntries",
        "heard": "<- S{peer_index} AppendEntries ok",
    },
    "arrows": {
        "": "\x1b[32mINFO\x1b[0m raft::node: ",
        "start": "node id: {big}",
        "candidate": "{was} -> Candidate, term: {term}",
        "leader": "{was} -> Leader, term: {term}",
        "follower": "{was} -> Follower, term: {term}",
        "knows": "current leader is {peer_big}",
    },
    "announced": {
        "start": "up",
        "leader": "New leader elected: {me} (epoch {term})",
        "knows": "New leader elected: {peer} (epoch {term})",
    },
    "events": {
        "start": "event=BOOT",
        "candidate": "event=ELECTION_START node={me} term={term}",
        "leader": "event=LEADER_ELECTED node={me} term={term} votes=2",
        "follower": "event=STEP_DOWN node={me} old_term={old} new_term={term}",
        "knows": "event=NEW_LEADER node={me} leader_id={peer} term={term}",
    },
    "roles": {
        "start": "State: FOLLOWER",
        "candidate": "State changed: CANDIDATE, Term = {term}",
        "leader": "*** LEADER *** for term {term}",
        "follower": "State changed: FOLLOWER, Term = {term}",
    },
    "terse": {
        "start": "Server started",
        "candidate": "Timed out, starting election. Term: {term}",
        "leader": "I'm the leader now",
        "follower": "I'm a follower now",
    },
}
"""For each event its line, and under "" what each line begins with."""

Message = dict[str, Any]


class Raft:
    """One server.  `disk` has its term and its vote, and the caller saves it before anything is sent."""

    def __init__(
        self, wording: str, me: str, names: list[str], disk: Message, log: Callable[[str], None], rng: random.Random
    ) -> None:
        self.lines, self.me, self.names, self.disk, self.log, self.rng = WORDINGS[wording], me, names, disk, log, rng
        self.role, self.leader, self.votes, self.now, self.due = "Follower", "", {me}, 0.0, 0.0
        self.outbox: list[tuple[str, Message]] = []
        self.say("start")

    def say(self, event: str, peer: str = "", **values: object) -> None:
        for prefix, name in (("", self.me), ("peer_", peer or self.me)):
            index = self.names.index(name)
            values |= {f"{prefix}index": index, f"{prefix}sid": index + 1, f"{prefix}big": 100 * index + 101}
        values |= {"me": self.me, "peer": peer, "role": self.role, "term": self.disk["term"]}
        if event in self.lines:
            clock = time.strftime("%H:%M:%S", time.gmtime(self.now))
            self.log((self.lines.get("", "") + self.lines[event]).format(clock=clock, **values))

    def become(self, role: str, term: int) -> None:
        was, old, self.role, self.leader = self.role, self.disk["term"], role, ""
        self.disk |= {"term": term, "vote": self.me if role == "Candidate" else ""} if term > old else {}
        self.say(role.lower(), was=was, old=old)

    def send(self, peers: list[str], kind: str) -> None:
        message = {"kind": kind, "term": self.disk["term"], "from": self.me}
        self.outbox += [(peer, message) for peer in peers if peer != self.me]

    def wait(self) -> None:
        self.due = self.now + TIMEOUT_S * self.rng.uniform(1, 2)

    def tick(self, now: float) -> None:
        self.now = now
        if not self.due:
            self.wait()
        if now >= self.due and self.role == "Leader":
            self.due = now + BEAT_S
            self.send(self.names, "beat")
            for peer, _ in self.outbox:
                self.say("beat", peer)
        elif now >= self.due:
            self.become("Candidate", self.disk["term"] + 1)
            self.votes = {self.me}
            self.send(self.names, "ask")
            self.wait()

    def receive(self, message: Message) -> None:
        kind, term, peer = message["kind"], message["term"], message["from"]
        if term > self.disk["term"] or (kind == "beat" and term == self.disk["term"] and self.role == "Candidate"):
            if self.role == "Leader":
                self.wait()
            self.become("Follower", term)
        if term < self.disk["term"]:
            self.say("reject" if kind == "beat" else "late", peer)
            self.send([peer], "no")
        elif kind == "ask" and self.disk["vote"] in ("", peer):
            self.disk["vote"] = peer
            self.say("vote", peer)
            self.send([peer], "yes")
            self.wait()
        elif kind == "yes" and self.role == "Candidate":
            self.votes.add(peer)
            if 2 * len(self.votes) > len(self.names):
                self.become("Leader", term)
                self.due = self.now
        elif kind == "beat":
            self.say("heard" if self.leader == peer or "heard" in self.lines else "knows", peer)
            self.leader = peer
            self.wait()


def main(wording: str, me: str, *names: str) -> None:
    path = Path("/raft.json")
    saved = path.read_text() if path.exists() and not os.environ.get("AMNESIA") else '{"term": 0, "vote": ""}'
    raft = Raft(wording, me, list(names), json.loads(saved), lambda line: print(line, flush=True), random.Random())
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.bind(("", PORT))
        link.settimeout(0.05)
        while True:
            raft.tick(time.monotonic())
            with contextlib.suppress(OSError):
                raft.receive(json.loads(link.recv(1000)))
            if (state := json.dumps(raft.disk)) != saved:
                with path.with_suffix(".new").open("w") as file:
                    print(saved := state, end="", file=file, flush=True)
                    os.fsync(file.fileno())
                path.with_suffix(".new").rename(path)
            while raft.outbox:
                peer, message = raft.outbox.pop()
                with contextlib.suppress(OSError):
                    link.sendto(json.dumps(message).encode(), (peer, PORT))


if __name__ == "__main__":
    main(*sys.argv[1:])
