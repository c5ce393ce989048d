"""The toy server of claimant_server.py, with members that change.  growing.toml runs it.

    python3 growing_server.py serve NAME BUG NAME=ADDRESS...    a server that joins lists only itself
    python3 growing_server.py list ADDRESS
    python3 growing_server.py add ADDRESS NAME=ADDRESS
    python3 growing_server.py remove ADDRESS NAME

It follows MongoDB's logless reconfiguration (Schultz et al., OPODIS 2021).  A configuration has a term and a version,
and every message carries its sender's.  A follower takes a newer one from its leader, and nobody votes for a server
with an older one.  A leader changes one member at a time, and only once a majority has answered in its current
configuration.  So the majorities of any two configurations that are in use overlap.

The bug `same-term`: servers compare only the terms of two configurations.  The followers then ignore each change until
the next election, while the leader takes their answers for consent.  Once three servers have grown to five, the two
first followers are a majority of three, and the others are a majority of five.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.toys.claimant_server import SILENCE_S, ClaimantServer
else:
    from claimant_server import SILENCE_S, ClaimantServer

PORT = 7000
REFUSED = 3


class GrowingServer(ClaimantServer):
    def __init__(self, name: str, bug: str, peers: dict[str, str]) -> None:
        super().__init__(name, PORT, 0, peers)
        self.compared = 1 if bug == "same-term" else 2
        self.path = os.path.join(self.folder, "members.json")
        self.answered: set[str] = set()
        self.pre_votes: set[str] = set()
        self.addresses = dict(peers)
        if os.path.exists(self.path):
            with open(self.path) as file:
                self.configure(*json.load(file))
        else:
            self.configure([0, 0], peers if len(peers) > 1 else {})

    def configure(self, stamp: list[int], peers: dict[str, str]) -> None:
        with open(self.path + ".new", "w") as file:
            json.dump([stamp, peers], file)
        os.rename(self.path + ".new", self.path)
        self.stamp, self.peers, self.answered = stamp, peers, {self.name}
        self.addresses.update(peers)

    def is_newer(self, stamp: list[int], other: list[int]) -> bool:
        return stamp[: self.compared] > other[: self.compared]

    def is_majority(self, servers: set[str]) -> bool:
        return 2 * len(servers & set(self.peers)) > len(self.peers)

    def write(self, **event: Any) -> None:
        print(" ".join(f"{key}={value}" for key, value in event.items()), flush=True)

    def send(self, to: str, kind: str, term: int) -> None:
        message = {"from": self.name, "kind": kind, "term": term, "stamp": self.stamp, "peers": self.peers}
        with contextlib.suppress(OSError):
            self.socket.sendto(json.dumps(message).encode(), (self.addresses[to], PORT))

    def tick(self, now: float) -> None:
        if self.role == "LEADING":
            responsive = {peer for peer, at in self.last_response.items() if now - at <= 2 * SILENCE_S}
            has_left = self.name not in self.peers and self.is_majority(self.answered)
            if has_left or not self.is_majority(responsive | {self.name}):
                self.drop_leader(now)
            else:
                self.send_all("beat")
        elif now - self.timer_started > self.timeout_s:
            # With a pre-vote, only a server that can win raises its term.
            self.drop_leader(now)
            self.pre_votes = {self.name}
            if self.name in self.peers:
                self.send_all("pre-ask")

    def count(self, voter: str, now: float) -> None:
        self.votes.add(voter)
        if self.vote == self.name and self.is_majority(self.votes):
            self.role, self.leader = "LEADING", self.name
            self.last_response = dict.fromkeys(self.peers, now)
            self.configure([self.term, self.stamp[1]], self.peers)

    def handle(self, message: dict[str, Any], address: tuple[str, int]) -> None:
        if "request" in message:
            self.socket.sendto(json.dumps(self.answer(*message["request"])).encode(), address)
        else:
            self.addresses[message["from"]] = address[0]
            self.receive(message, time.monotonic())

    def receive(self, message: dict[str, Any], now: float) -> None:
        peer, kind, term, stamp = (message[key] for key in ("from", "kind", "term", "stamp"))
        if kind in ("pre-ask", "ask") and self.is_newer(self.stamp, stamp):
            return
        if kind == "pre-ask":
            if self.role != "LEADING" and (self.leader is None or now - self.timer_started > SILENCE_S / 2):
                self.send(peer, "pre-grant", self.term)
            return
        if kind == "pre-grant" and self.role == "LOOKING" and self.pre_votes and term <= self.term:
            self.on_pre_vote(peer, now)
        elif kind == "beat" and term >= self.term and self.is_newer(stamp, self.stamp):
            self.configure(stamp, message["peers"])
        elif kind == "beat" and term < self.term:
            self.send(peer, "answer", self.term)
        elif kind == "answer" and term == self.term and not self.is_newer(self.stamp, stamp):
            self.answered.add(peer)
        super().receive(message, now)

    def on_pre_vote(self, peer: str, now: float) -> None:
        self.pre_votes.add(peer)
        if self.is_majority(self.pre_votes):
            self.pre_votes, self.votes = set(), {self.name}
            self.store(self.term + 1, self.name)
            self.send_all("ask")

    def answer(self, action: str, member: str = "") -> list[str] | None:
        """The members after a request; None if it is refused."""
        if action != "list":
            if self.role != "LEADING" or not self.is_majority(self.answered):
                return None
            name, _, address = member.partition("=")
            others = {peer: own for peer, own in self.peers.items() if peer != name}
            self.configure([self.term, self.stamp[1] + 1], {**others, name: address} if address else others)
            self.last_response[name] = time.monotonic()
        return sorted(self.peers)


def request(action: str, address: str, *member: str) -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(2)
        client.sendto(json.dumps({"request": [action, *member]}).encode(), (address, PORT))
        members = json.loads(client.recv(1000))
    print("not now" if members is None else "\n".join(members))
    return REFUSED if members is None else 0


if __name__ == "__main__":
    if sys.argv[1] != "serve":
        sys.exit(request(*sys.argv[1:]))
    GrowingServer(sys.argv[2], sys.argv[3], dict(argument.split("=") for argument in sys.argv[4:])).run()
