"""The built-in server as a system under test. It is sent to hosts as one archive, and reads ZooKeeper's `zoo.cfg`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from typing import Any

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.model.schema import LookupTimes
from onethrone.checker.text.vocabulary import ZAB
from onethrone.harness.systems.interface import (
    Command,
    Ensemble,
    EventLines,
    Features,
    Profile,
    ServerSpec,
    Timing,
)
from onethrone.harness.systems.logs.log_parsing import LINE_MAX
from onethrone.harness.systems.reports import (
    HostTime,
    ProcessStarted,
    ProcessStopped,
    Role,
    ServerReport,
    StateReport,
    UnreadableLine,
)
from onethrone.harness.systems.zookeeper_protocol import epoch_files
from onethrone.harness.systems.zookeeper_protocol.settings import PROTOCOL, ZooKeeperSettings, zoo_cfg
from onethrone.harness.util.formats import pyz
from onethrone.node import bugs
from onethrone.node.agent.addresses import LOOKUP_TTL_S
from onethrone.node.config import SNAP_COUNT

ARCHIVE = "onethrone-node.pyz"
EVENTS, JOURNAL, OUTPUT = "events.jsonl", "journal.jsonl", "server.log"
_ACCEPTED = (('"reason":"accepted epoch ',),)
EVENT_LINES: dict[str, EventLines] = {
    "looking": (('"role":"LOOKING"',),),
    "elected": (('"role":"LEADING"', '"phase":"discovery"', '"evidence":{"votes":'),),
    "epoch accepted": _ACCEPTED,
    "vote granted": _ACCEPTED,
    "established": (('"established":true', '"phase":"synchronization"'),),
    "synchronizing": _ACCEPTED,  # one report covers both
    "NEWLEADER acknowledged": (('"reason":"synchronised with server ',),),
    "serving": (('"phase":"broadcast"',),),
    "snapshot": (('"reason":"synchronised with server ', " by SNAP"),),
}
"""The server reports only transitions, so no event matches twice."""
_LOOKUPS = LookupTimes(cache_s=LOOKUP_TTL_S, negative_cache_s=LOOKUP_TTL_S)
"""The server keeps the result of a DNS lookup until its next connection attempt, which acts like a cache."""
_BUGS = tuple(bugs.names())
_CEDE = """\
import socket, sys
try:
    with socket.create_connection(("127.0.0.1", int(sys.argv[1])), 5) as sock:
        sock.sendall(b"cede")
        print(sock.makefile().read())
except OSError as error:
    sys.exit("the server's client port does not answer: %s" % error)
"""


class Onethrone:
    """The built-in server: Onethrone's own ZooKeeper-compatible test server."""

    Settings = ZooKeeperSettings

    def __init__(self, settings: ZooKeeperSettings, ensemble: Ensemble) -> None:
        self._settings = settings
        self._ensemble = ensemble

    def profile(self) -> Profile:
        """Returns the built-in server's profile, which has the same deadlines and ports as ZooKeeper's."""
        return Profile(
            "onethrone",
            self._settings.deadlines(),
            Timing(
                detect_s=self._settings.detect_s,
                detection_s=self._settings.detection_s,
                lookups=_LOOKUPS,
                snapshot_writes=(self._settings.snap_count or SNAP_COUNT) * 3 // 2,
            ),
            words=ZAB,
            features=Features(
                observers=True,
                groups=True,
                strict_epochs=True,
                survives_power_cut=True,
                protocol=PROTOCOL,
                bugs=_BUGS,
                simulated=True,
            ),
            settings=self._settings.timing,
            ports=self._settings.ports,
            clients=self._settings.clients,
            title="Onethrone",
            complete_reports=True,
        )

    def server(self, host: str) -> ServerSpec:
        """Returns how to install and run the built-in server on this host."""
        sid = self._ensemble.nodes[host].sid
        return ServerSpec(
            identity=str(sid),
            command=self._command(host),
            parser=OnethroneEvents,
            files={
                ARCHIVE: _archive,
                "zoo.cfg": partial(zoo_cfg, self._settings, self._ensemble, host, {"maxClientCnxns": "256"}),
                "data/myid": b"%d\n" % sid,
            },
            logs=("zoo.cfg", OUTPUT, EVENTS, JOURNAL),
            data_dir="data",
            hostname=self._ensemble.nodes[host].name,
            events=EVENT_LINES,
            step_down=("python3", "-c", _CEDE, str(self._settings.client_port)),
            state_files=epoch_files.FILES,
        )

    def _command(self, host: str) -> Command:
        """Returns the command that starts the server on this host, with the planted bug if there is one."""
        directory = self._ensemble.nodes[host].directory
        argv = ["python3", f"{directory}/{ARCHIVE}", "serve", "--config", f"{directory}/zoo.cfg"]
        argv += ["--events", f"{directory}/{EVENTS}", "--journal", f"{directory}/{JOURNAL}"]
        if self._ensemble.bug:
            argv += ["--bug", self._ensemble.bug]
        clck = ("127.0.0.1", self._settings.client_port)
        return Command(tuple(argv), directory, f"{directory}/{OUTPUT}", clck=clck)


@cache
def _archive() -> bytes:
    """Returns the built-in server as an executable zip archive."""
    return pyz.build("onethrone.node", compiled=True)


class OnethroneEvents:
    """The `LogParser` for the built-in server, which writes ops as JSON lines with the host's true monotonic time."""

    path = EVENTS

    def parse(self, line: str) -> Iterator[ServerReport]:
        """Yields the state, start or stop in one JSON line, or an `UnreadableLine` if the line is malformed."""
        if not line.strip():
            return
        try:
            event = _decoder.decode(line)
            at = HostTime(event.host_time)
            if event.f == "state":
                state = msgspec.convert(event.value, _ReportedState)
                leader = None if state.leader is None else str(state.leader)
                yield StateReport(
                    at, state.role, leader, state.epoch, state.established, state.phase == "broadcast", event.value
                )
            elif event.f == "started":
                yield ProcessStarted(at, event.value)
            elif event.f == "stopped":
                yield ProcessStopped(at, event.value)
        except JSON_ERRORS as error:
            yield UnreadableLine(line[:LINE_MAX], str(error))


class _ReportedEvent(msgspec.Struct):
    """One line of the server's event file. `f` is the type of the event."""

    host_time: int
    f: str
    value: dict[str, Any]


class _ReportedState(msgspec.Struct):
    """The value of a `state` event."""

    role: Role
    phase: str | None = None
    leader: int | None = None
    epoch: int | None = None
    established: bool = False


_decoder = msgspec.json.Decoder(_ReportedEvent)
