"""The backoff between vote notifications doubles without limit, and is not reset even by a new election.

A server that could talk to nobody a few times waits longer and longer; and it dials only when it has something to send.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("ZooKeeper 3.8: the one-minute maxNotificationInterval in FastLeaderElection.lookForLeader",)
GUARANTEE = "convergence"


class Bug(Server):
    def first_interval(self) -> int:
        return max(self.interval, super().first_interval())

    def next_interval(self, interval: int) -> int:
        return 2 * interval

    def check_connections(self) -> None:
        return
