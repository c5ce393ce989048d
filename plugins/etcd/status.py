"""What a running etcd server says about itself over HTTP."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from onethrone.harness.systems import queries
from onethrone.plugins.etcd.settings import EtcdSettings
from onethrone.systems import HostTime, StateReport

VARIABLES = queries.http_get("/debug/vars")


class RaftStatus(msgspec.Struct, frozen=True):
    """A server's Raft state at one instant. Ids are in hex, and `lead` is "0" without a leader."""

    id: str
    term: queries.Term
    lead: str
    progress: dict[str, msgspec.Raw] = {}
    """A leader has an entry for each member."""

    def report(self) -> StateReport:
        """Returns this status as a `StateReport` with the server's role, leader and term."""
        if self.lead == "0":
            return StateReport(HostTime(), "LOOKING")
        leads = self.lead == self.id
        return StateReport(HostTime(), "LEADING" if leads else "FOLLOWING", self.lead, self.term, leads)


class Variables(msgspec.Struct, frozen=True):
    """The parts of etcd's `/debug/vars` that we use: its command line and its Raft status."""

    cmdline: tuple[str, ...]
    raft: RaftStatus = msgspec.field(name="raft.status")


class RunningEtcdMember(NamedTuple):
    """A running server: the port at which it answers plain HTTP, and its state when it was found."""

    port: int
    raft: RaftStatus
    command: tuple[str, ...]
    version: str
    learner: bool


class RunningEtcdSettings(EtcdSettings, frozen=True):
    """The settings of a cluster that is already running."""

    members: dict[str, RunningEtcdMember] = {}  # noqa: RUF012 - msgspec copies it
    """The running server on each host."""
