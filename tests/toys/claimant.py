"""A third system under test, as somebody else would write it: `onethrone run --system tests.toys.claimant:Claimant`.

Its servers elect a leader and do nothing else, so it has no clients.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from onethrone.systems import (
    RAFT,
    Command,
    Ensemble,
    GuaranteeSpec,
    HostTime,
    ProcessStarted,
    Profile,
    ServerPort,
    ServerReport,
    ServerSpec,
    StateReport,
    SystemSettings,
    Timing,
    UnreadableLine,
)

SERVER = Path(__file__).with_name("claimant_server.py")


class ClaimantSettings(SystemSettings, frozen=True):
    port: Annotated[int, Meta(gt=0, le=65_535)] = 7000
    votes: Annotated[int, Meta(ge=0, le=50)] = 0
    """The number of votes that make a leader.  0 means a majority."""


class Claimant:
    Settings = ClaimantSettings

    def __init__(self, settings: ClaimantSettings, ensemble: Ensemble) -> None:
        self._settings = settings
        self._nodes = ensemble.nodes

    def profile(self) -> Profile:
        return Profile(
            "claimant",
            (
                GuaranteeSpec("unique-leader"),
                GuaranteeSpec("convergence", "within", 6.0, "five times the longest silence"),
                GuaranteeSpec("stepping-down", "within", 2.5, "the silence, a beat, and two seconds for a busy host"),
                GuaranteeSpec("evidence", "reported", why="it does not name its voters"),
                GuaranteeSpec("epochs", "reported", why="it does not report what is on its disk"),
            ),
            Timing(detect_s=1.2),
            words=RAFT,
            ports=(ServerPort(self._settings.port, "udp"),),
        )

    def server(self, host: str) -> ServerSpec:
        directory, identity = self._nodes[host].directory, f"claimant-of-{host}"
        peers = [f"claimant-of-{name}={node.address}" for name, node in self._nodes.items()]
        votes = self._settings.votes or len(peers) // 2 + 1
        argv = ("python3", f"{directory}/{SERVER.name}", identity, str(self._settings.port), str(votes), *peers)
        return ServerSpec(
            identity=identity,
            command=Command(argv, directory, f"{directory}/server.log"),
            parser=ClaimantEvents,
            files={SERVER.name: SERVER.read_bytes},
            logs=("events.jsonl", "server.log", "vote.json"),
            unsupported_faults={"clock": "its events are dated by the clock that would be skewed"},
        )


class Event(msgspec.Struct):
    at: int
    started: int = 0
    role: Literal["LOOKING", "FOLLOWING", "LEADING"] = "LOOKING"
    term: int = 0
    leader: str | None = None


class ClaimantEvents:
    path = "events.jsonl"

    def parse(self, line: str) -> Iterator[ServerReport]:
        try:
            event = msgspec.json.decode(line, type=Event)
        except msgspec.MsgspecError as error:
            yield UnreadableLine(line[:500], str(error))
            return
        at = HostTime(event.at)
        if event.started:
            yield ProcessStarted(at, {"pid": event.started})
        else:
            leads = event.role == "LEADING"
            serving = event.role != "LOOKING"
            yield StateReport(at, event.role, event.leader, event.term if serving else None, leads, serving)
