"""The seam to a system under test: what the harness asks of an election system, and nothing of how it asks.

The model.  A *plug-in* is a class that is made for one ensemble: `System(settings, ensemble)`.  It does nothing itself.
It answers questions:

    profile()       what people and checkers need to know: its claims with their bounds, and what it can be
    identity(host)  the id that the system itself uses for the server of a host
    follow(host)    the file in which that server reports what it does, and how its lines are read
    life()          the files of a server, the command that starts it, and what is fetched in the end
    clients()       how values are written and read; None: durability is not judged, and the report says so
    cannot(host)    the kinds of fault that make no sense here, each with the reason

Systems that speak one protocol can share an ensemble, which is a system itself: `harness.systems.mixed`.

The rules:

1.  Before there are hosts (a plan is checked, a schedule is drawn) a system is made for places without an address.
    `profile`, `identity`, `clients` and `cannot` have to answer then, too.
2.  What a server says is a *statement* (`ServerReport`).  It is about one instant, and holds what the server said at once.
    A field that it did not say is None; it is never filled from another statement.
3.  A bound is in seconds and comes from here.  It goes into the history's op `run`: the checkers know no formula.
4.  A promise that a system does not claim is reported, and has no part in the verdict.
5.  Nothing outside `harness/systems/` asks for a system by its name.

Example: `tests/toys/claimant.py` is a whole plug-in in one file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, Protocol, runtime_checkable

import msgspec

from onethrone.harness.workloads.base import Clients, Connect

Role = Literal["LOOKING", "FOLLOWING", "LEADING", "OBSERVING"]


@dataclass(frozen=True)
class Node:
    """Where one server lives: its host, its sid, the address its peers know it by, and its directory on the host.

    The sid is an ordinal, from 1.  `address` and `directory` are empty before there are hosts.
    """

    host: str
    sid: int
    address: str = ""
    directory: str = ""


@dataclass(frozen=True)
class Ensemble:
    """The servers of one run: `places` by host, in the order of their sids.

    `groups` are the hosts of each group where quorums are hierarchical, `weights` those that are not 1.  `bug` is a
    planted bug, for tests of the harness itself; empty is the correct server.
    """

    nodes: Mapping[str, Node]
    observers: Collection[str] = ()
    groups: Sequence[Sequence[str]] = ()
    weights: Mapping[str, int] = field(default_factory=dict)
    bug: str = ""

    def sids(self, hosts: Iterable[str]) -> list[int]:
        return [self.nodes[host].sid for host in hosts]


# ---- what a server says ----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class HostTime:
    """When something happened, in nanoseconds.

    By the host's true monotonic clock (`host_ns`), or by the wall clock that the server sees (`wall_ns`; a clock fault
    shifts it).  With neither, it is dated by when the line appeared that says it.  `error_ns` is how far off the number
    itself may be.
    """

    host_ns: int | None = None
    wall_ns: int | None = None
    error_ns: int = 0

    def later(self, ns: int) -> HostTime:
        """The same time, with the host's monotonic clock shifted by this amount."""
        return self if self.host_ns is None or not ns else replace(self, host_ns=self.host_ns + ns)


@dataclass(frozen=True, slots=True)
class GrantedEpoch:
    """The vote that makes a leader: the epoch that a server granted last, and the `identity` to which it did.

    In Raft it is the vote of a term, in ZAB the acknowledgement of a leader's epoch.  `leader` None: it granted this
    epoch to nobody.  A server that does not say to whom has no such vote.
    """

    epoch: int
    leader: str | None

    def value(self, sid_of: Mapping[str, int]) -> dict[str, Any] | None:
        """The field `granted` of an op; None for the id of nobody in `sid_of`."""
        to = "nobody" if self.leader is None else sid_of.get(self.leader)
        return None if to is None else {"epoch": self.epoch, "to": to}


@dataclass(frozen=True, slots=True)
class StateReport:
    """One statement of one server about one instant: whom it has for its leader, in which epoch.

    `leader` is an `identity`.  `established`: it leads, and a quorum has acknowledged its epoch; None: it leads, and
    does not say whether that is still so.  `serving`: it has
    joined its leader, or leads those that have joined.  `more` holds the fields of the op `state` (docs/history.md)
    that go beyond that, such as `round`, `vote` and `accepted_epoch`.
    """

    at: HostTime
    role: Role
    leader: str | None = None
    epoch: int | None = None
    established: bool | None = False
    serving: bool | None = None
    extra: Mapping[str, Any] = field(default_factory=dict)
    granted: GrantedEpoch | None = None
    group: str | None = None
    """The group that it is about, where a run has many: a stream, a queue, a shard."""

    def value(self, sid: int, sid_of: Mapping[str, int]) -> dict[str, Any]:
        """The value of the op `state`, of server `sid`.

        A leader that is nobody in `sid_of` is unknown, and named as a `stranger` for people.
        """
        phase = {True: "broadcast", False: None, None: None}[self.serving]
        return {
            "sid": sid,
            "role": self.role,
            "phase": phase,
            "leader": None if self.leader is None else sid_of.get(self.leader),
            **({} if self.leader is None or self.leader in sid_of else {"stranger": self.leader}),
            "epoch": self.epoch,
            "established": self.established,
            **({} if self.group is None else {"group": self.group}),
            **({} if self.granted is None else {"granted": self.granted.value(sid_of)}),
            **self.extra,
        }


@dataclass(frozen=True, slots=True)
class StoredState:
    """What the disk of a server holds of its promises, read between its death and its next start.

    What is not known is None, as in `StateReport`, and accuses nobody.  In Raft the term is the accepted epoch.
    """

    accepted_epoch: int | None = None
    current_epoch: int | None = None
    granted: GrantedEpoch | None = None
    group: str | None = None

    def value(self, sid_of: Mapping[str, int]) -> dict[str, Any]:
        """The value of the op `stored`."""
        said = {
            "group": self.group,
            "accepted_epoch": self.accepted_epoch,
            "current_epoch": self.current_epoch,
            "granted": None if self.granted is None else self.granted.value(sid_of),
        }
        return {name: value for name, value in said.items() if value is not None}


@dataclass(frozen=True, slots=True)
class ProcessStarted:
    """The server's process runs.  `more` are fields of the op `started`."""

    at: HostTime
    extra: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ProcessStopped:
    """The server says that it ends.  `more` are fields of the op `stopped`."""

    at: HostTime
    extra: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class UnreadableLine:
    """A line that should have been a statement and is none, and why.  It is dated by the time at which it was read."""

    line: str
    why: str


@dataclass(frozen=True, slots=True)
class ReportedError:
    """What the system itself reported as wrong: never judged, always shown.

    `signature` is the same for the same trouble, and without numbers.  Where it can be, it is a noun in the singular,
    such as "digest mismatch": then people read "3 digest mismatches".  `line` is as the server wrote it, cut where it
    is very long.  `at` is None of what was found when the servers had ended; `count` is how often it was found.
    """

    at: HostTime | None
    signature: str
    line: str
    count: int = 1


@dataclass(frozen=True, slots=True)
class GroupCreated:
    """There is a group, and these servers take part in it, each by its `identity`.

    It comes before all else that its server says of the group.  Every server may say so, and as often as it likes.
    """

    group: str
    members: Sequence[str]


ServerReport = StateReport | ProcessStarted | ProcessStopped | ReportedError | UnreadableLine | GroupCreated


class LogParser(Protocol):
    """How a server's own reports are read while a run goes on.  It lives across restarts of the server."""

    @property
    def path(self) -> str:
        """The file that the server writes, relative to the place's directory."""

    def parse(self, line: str) -> Iterable[ServerReport]:
        """The statements that complete with this line; none for a line that says nothing of leadership."""


@runtime_checkable
class SupportsUnwrap(Protocol):
    """A `LogParser` whose file has lines of ours, beside or around the text that it tries to understand."""

    def unwrap(self, line: str) -> str:
        """The text of this line in which the reader looks for a state; empty if there is none."""


# ---- what a system is ------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class PromiseClaim:
    """What a system claims of one promise.

    "always": it holds.  "within": it holds within `bound_s`, which is `formula` in words.  "reported": it is looked at
    and not judged, because of `why`.  `convergence` and `stepping-down` need a bound in either case: the acts at the
    end of a run last as long.
    """

    promise: str
    kind: Literal["always", "within", "reported"] = "always"
    bound_s: float = 0.0
    formula: str = ""
    why: str = ""


@dataclass(frozen=True)
class ServerPort:
    """A port on which a server listens, at its place's address.

    `peers`: the other servers use it, too.  Else only its own host does, as clients do, which come through SSH.
    """

    number: int
    protocol: Literal["tcp", "udp"] = "tcp"
    peers: bool = True


RUN_S = 60.0
"""Default length of a run, for most systems."""
BOOT_BOUND_S = 15.0
"""Default bound on the time from a server's start to its first report of a state."""


@dataclass(frozen=True)
class Profile:
    """What the harness has to know of a system, in this ensemble, with these settings."""

    name: str
    """In one word: runs are named after it."""
    claims: Sequence[PromiseClaim]
    detect_s: float
    """Seconds until the ensemble notices that its leader is gone; faults that are to cost a leader last longer."""
    epoch_word: str = "epoch"
    """What this system calls an epoch, for people: "term"."""
    observers: bool = False
    """Whether a server may take part without a vote."""
    groups: bool = False
    """Whether quorums may be hierarchical."""
    many_leaders: bool = False
    """Whether it elects a leader for each of many groups; `follow` says which there are (`GroupCreated`)."""
    groups_prepared: bool = False
    """Whether it has no group, and so no leader, until `prepare` has made one."""
    boot_s: float = 0.0
    """Seconds that a server takes to start, where that is long.  Storms leave as much time after each bout, so that the
    next one hits servers that run."""
    restart_s: float = 0.0
    """Seconds that servers take, when all of them start together, until clients can write.  Storms then have a cold
    start that one server misses, and in which it votes with its stale disk.  0: they have none."""
    bugs: Collection[str] = ()
    """The names of the bugs that can be planted."""
    simulated: bool = False
    """Whether its protocol core is the one that the simulator runs."""
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Settings that go into the op `run`."""
    ports: Sequence[ServerPort] = ()
    """Before a run they have to be free on every host, and hosts have to reach each other on those of peers."""
    title: str = ""
    """What people call it: "Apache ZooKeeper"; empty is `name`."""
    protocol: str = ""
    """What its servers speak with each other and with clients.  Systems that give the same name for it can share an
    ensemble, if their ports and `settings` are the same; empty: it shares none."""
    systems: Mapping[str, str] = field(default_factory=dict)
    """Of an ensemble of several systems, the title of each host's."""
    run_s: float = RUN_S
    """Length of a run that has no time limit of its own.  Slow elections need longer runs."""
    boot_bound_s: float = BOOT_BOUND_S
    """Maximum seconds from a server's start to its first `StateReport`, also on a busy host, and with no peer in reach.  A
    server that takes longer keeps the run from being valid."""
    detection_s: float | None = None
    """The shortest silence, in seconds, that can trip its failure detector.  None: `detect_s`."""
    complete_reports: bool = False
    """Whether a server reports every change of its state.  Logs and polls do not: their silence is no evidence."""
    reports_from: str = ""
    """What to check when reports are missing or contradicted, as a noun: "the patterns under [says]"."""


@dataclass(frozen=True)
class Command:
    """How a server is started: `env` is added to the host's environment, `output` gets stdout and stderr, appended.

    `clck` is the address (on the host) at which the server answers the four-letter word `clck` with its own clocks;
    None where it has no such word, and a bent clock is verified without it.
    """

    argv: tuple[str, ...]
    cwd: str
    output: str
    env: dict[str, str] = field(default_factory=dict)
    clck: tuple[str, int] | None = None


class Lifecycle(Protocol):
    """How a server comes to be on its host.  Paths are relative to the place's directory."""

    def logs(self, host: str) -> tuple[str, ...]:
        """The files to fetch from the host when the run ends."""

    def files(self, host: str) -> dict[str, bytes]:
        """The files that must be there before the server starts.  Programs (ELF) are made executable."""

    def command(self, host: str) -> Command: ...


@runtime_checkable
class SupportsDataDir(Protocol):
    """A `Lifecycle` whose servers keep all that they store in one folder.  Only such a server's disk can be full."""

    def data_dir(self, host: str) -> str:
        """The folder, relative to the place's directory; empty where the server of this host has none."""


@runtime_checkable
class SupportsInspection(Protocol):
    """A `Lifecycle` whose servers leave files that show what went wrong.

    When all servers have ended, the folder `remains` of each is fetched, and `inspect` looks at them together.
    """

    def inspection_dir(self, host: str) -> str:
        """The folder, relative to the place's directory; empty where nothing is looked at."""

    def inspect(self, folders: Mapping[str, Path]) -> Iterable[tuple[str, ReportedError]]:
        """What is wrong, by host; `folders` are the copies.  Hosts may hold anything: read with bounds."""


@runtime_checkable
class SupportsPrepare(Protocol):
    """A `Lifecycle` whose servers need something before a run can begin, such as tables or streams."""

    def prepare(self, host: str) -> Sequence[str]:
        """The command that makes it, run once: on the first host, when all servers follow one leader.

        Where it makes the first group (`Profile.groups_prepared`), it runs when all servers have said that they
        started, and waits itself until they can do what it asks for.
        """


@runtime_checkable
class SupportsStepDown(Protocol):
    """A `Lifecycle` whose leader may be asked to step down."""

    def step_down(self, host: str) -> Sequence[str] | None:
        """The command that asks the server of this host, run there; None: it cannot be asked.

        It succeeds when the server has heard it, whether it leads or not, and prints what the server answered.
        """


@runtime_checkable
class SupportsStoredState(Protocol):
    """A `Lifecycle` whose servers keep their epochs and votes in files that can be read while no server runs.

    Each time that a server's process has ended, its host's injector reads them before it starts another.  So the
    process that the command starts has to be the one that writes them.
    """

    def state_files(self, host: str) -> tuple[str, ...]:
        """The files, relative to the place's directory; `*` stands for any name: `js/*/tav.idx`."""

    def parse_state_files(self, host: str, files: Mapping[str, bytes]) -> Iterable[StoredState]:
        """What they hold.  A file that was not there is not in `files`."""


@runtime_checkable
class SupportsLiveStoredState(SupportsStoredState, Protocol):
    """A `Lifecycle` whose files are read while a server runs, too: it may break a promise there for a moment.

    Each file is read as soon as it was written.  Of two changes within a millisecond or so, only the second is seen.
    """

    def parse_changed_files(self, host: str, files: Mapping[str, bytes]) -> Iterable[StoredState]:
        """What is sure now that these files changed.  Only the promise `votes` is judged by it."""


@runtime_checkable
class SupportsStatus(Protocol):
    """A system whose servers answer a request for their state: a second witness beside what `follow` reads."""

    def status(self, host: str, connect: Connect, deadline_s: float) -> Iterable[StateReport]:
        """The state of this host's server, one statement for each group; none if its answer names no state.

        Only `role`, `leader`, `epoch` and `group` are used.  A server that does not serve is LOOKING.  `connect` opens
        a port of the server, and the caller closes the connection.  Any exception counts as no answer.
        """


def status_of(system: object, host: str, connect: Connect, deadline_s: float) -> Iterable[StateReport]:
    """The status of a server, whose system may have none."""
    return system.status(host, connect, deadline_s) if isinstance(system, SupportsStatus) else ()


@runtime_checkable
class Versioned(Protocol):
    """A system of which any release can be run: the setting `version` says which."""

    def releases(self) -> Sequence[str]:
        """Every version, the oldest first.  Raises UsageError."""


@runtime_checkable
class SupportsValidation(Protocol):
    """Settings that may contradict each other."""

    def problems(self) -> Sequence[str]:
        """What is wrong with them together; each begins with the key that it is about.  Ranges of single keys are said
        by `msgspec.Meta` in their types."""


@runtime_checkable
class SupportsSingleGroup(Protocol):
    """A system with a leader for each of many groups.  Failover is measured with one: then a fault hits all writes."""

    def with_one_group(self) -> msgspec.Struct:
        """Its settings, with one group for clients."""


EventLines = Sequence[Sequence[str]]
"""How an event shows in the followed file: lines that come one after the other, with any others between them, each by
the texts that it holds.  The last of them is the event.  Hosts look for it themselves, so there are no patterns."""


@runtime_checkable
class SupportsTriggers(Protocol):
    """A system whose servers report events that a fault may wait for (`when`, docs/triggers.md)."""

    def events(self) -> Mapping[str, EventLines]:
        """By name."""


@runtime_checkable
class SupportsPerHostTriggers(SupportsTriggers, Protocol):
    """A system whose servers report the same events in different lines."""

    def events_on(self, host: str) -> Mapping[str, EventLines]:
        """By name."""


def events_of(system: object, host: str | None = None) -> Mapping[str, EventLines]:
    """The events of a system, which may have none.  Name the `host` if you need the lines, and not just the names."""
    if host is not None and isinstance(system, SupportsPerHostTriggers):
        return system.events_on(host)
    return system.events() if isinstance(system, SupportsTriggers) else {}


class System(Protocol):
    """A system under test, for one ensemble."""

    Settings: Any
    """The plug-in's own table of a plan, `[system.NAME]`: a class of `msgspec.Struct`, each key with a default."""

    def __init__(self, settings: Any, ensemble: Ensemble) -> None: ...
    def profile(self) -> Profile: ...
    def identity(self, host: str) -> str: ...
    def log_parser(self, host: str) -> LogParser: ...
    def lifecycle(self) -> Lifecycle: ...
    def clients(self) -> Clients | None: ...
    def unsupported_faults(self, host: str) -> Mapping[str, str]: ...
