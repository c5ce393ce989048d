"""The format of a TOML system.  docs/system-files.md describes every key.

id = "{host}"                                 # how the servers refer to each other
start = "thingd --me {id} --peers {peers}"    # runs for as long as the server does

[peers]
format = "{id}={address}:7000"
separator = ","

[patterns]                                    # match the output of `start`, or of the command under [poll]
leads = 'became leader of term (?P<epoch>\\d+)'
follows = '(?P<leader>\\w+) leads term (?P<epoch>\\d+)'
no_leader = 'election begins'

[guarantees]
unique-leader = "always"
convergence = "10s"
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from onethrone.checker.replication import Replication
from onethrone.checker.schema import KnownLimit, LookupTimes
from onethrone.checker.vocabulary import Word
from onethrone.harness.common import durations
from onethrone.harness.systems.interface import BOOT_DEADLINE_S, DesignedExit, Port
from onethrone.harness.systems.oldest_releases import OldestRelease
from onethrone.harness.systems.thresholds import Threshold
from onethrone.harness.systems.toml_system import patterns
from onethrone.harness.systems.toml_system.placeholders import fill

Texts = tuple[str, ...]
Patterns = tuple[Any, ...]
"""Alternatives.  Once the file is valid, each is a `patterns.Source`."""

SERVER_COMMANDS = ("start", "ready", "init", "join", "after_start", "step_down")
"""The keys of the top level that are shell commands."""


class PeersTable(msgspec.Struct, frozen=True):
    """How `{peers}` and `{others}` are written: the format of one server, and the text between two."""

    format: str = "{address}"
    separator: str = ","

    def values_on(self, host: str, by_host: Mapping[str, dict[str, str]]) -> dict[str, str]:
        """The values of the placeholders on a host: its own in `by_host` if it is there, and those two."""
        peers = {name: fill(self.format, values) for name, values in by_host.items()}
        others = (peer for name, peer in peers.items() if name != host)
        lists = {"peers": self.separator.join(peers.values()), "others": self.separator.join(others)}
        return by_host.get(host, {}) | lists


class ServiceTable(msgspec.Struct, frozen=True):
    """One of `[services]`: a command that runs beside the servers, such as a store or a proxy (`services`)."""

    start: str = ""
    count: Annotated[int, Meta(ge=0, le=9)] | None = None
    """How many copies run.  Their names end in their numbers.  None: one, without a number."""
    port: Port | None = None
    """The port that follows each copy's name in the service's placeholder."""
    peers: PeersTable = PeersTable()
    """How `{peers}` and `{others}` are written, which here are its copies."""
    servers: PeersTable = PeersTable()
    """How `{servers}` is written."""


class PatternsTable(msgspec.Struct, frozen=True):
    """Patterns for the lines of a log.  Several for one key are alternatives."""

    leads: Patterns = ()
    follows: Patterns = ()
    no_leader: Patterns = ()
    steps_down: Patterns = ()
    epoch: Patterns = ()
    votes: Patterns = ()
    alias: Patterns = ()
    error: Patterns = ()

    def by_key(self) -> dict[str, Patterns]:
        """The keys that have patterns."""
        return {key: getattr(self, key) for key in patterns.FIELDS if getattr(self, key)}


class PollTable(PatternsTable, frozen=True):
    """A command that prints a server's state and is run repeatedly, and the patterns for its answers."""

    command: str = ""
    every_s: Annotated[float, Meta(ge=0.05, le=60)] = 0.5
    driver: bool = False
    """True if the command keeps running, and prints one line for each line that it reads."""


class InForceTable(msgspec.Struct, frozen=True):
    """A command that prints the settings of a server that we did not configure (`in_force`)."""

    command: str = ""
    services: bool = False
    """Whether it also runs on the hosts of a Compose file's other services."""
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """By setting, its name in the servers' own configuration.  Messages use that name."""


class ImportsTable(PatternsTable, frozen=True):
    """Patterns that only `onethrone import` uses.  It has no polls, and knows no server in advance."""

    hears: Patterns = ()
    remembers: Patterns = ()
    echoes: Patterns = ()
    misses: Patterns = ()
    sees: Patterns = ()
    unrelated: Patterns = ()
    recognize: Patterns = ()
    writer: Patterns = ()
    names: Patterns = ()
    cluster: Patterns = ()
    group: Patterns = ()
    version: Patterns = ()
    started: Patterns = ()
    stopped: Patterns = ()
    symptoms: dict[str, Any] = msgspec.field(default_factory=dict)
    """The patterns of each kind of symptom."""
    quorum: bool = True
    """False if a leader needs no followers, because it holds a lock in some store."""
    voter: str = ""
    """The pattern of a line that only a server with a vote logs.  Without it, any server with a role has a vote."""
    restarts_itself: bool = False
    """Whether one process may log several starts."""
    standing_leader: bool = True
    """False if the servers elect a leader only for one job, such as the failover of a primary that they watch."""
    sharded: bool = False
    """Whether a cluster has several shards, each with a primary of its own."""
    decided_by: Texts = ()
    """The log formats of the servers that may decide its failover (`harness.systems.compose.recognition`)."""

    def by_key(self) -> dict[str, Patterns]:
        """The keys that have patterns, and then the kinds of symptom that have."""
        keys = (*patterns.FIELDS, *patterns.IMPORT_FIELDS)
        symptoms = {kind: tuple(self.symptoms[kind]) for kind in patterns.SYMPTOM_FIELDS if kind in self.symptoms}
        return {key: getattr(self, key) for key in keys if getattr(self, key)} | symptoms


class StoredTable(msgspec.Struct, frozen=True):
    """A command that prints the epoch and the vote on the disk of a stopped server, and the patterns for its output."""

    command: str = ""
    epoch: Patterns = ()
    votes: Patterns = ()

    def by_key(self) -> dict[str, Patterns]:
        """The keys that have patterns."""
        return {key: getattr(self, key) for key in ("epoch", "votes") if getattr(self, key)}


class ClientsTable(msgspec.Struct, frozen=True):
    """The clients' commands, which run on the host of the server that they query.  `{value}` is an integer."""

    command: str = ""
    """A long-lived process that answers a line for each request.  It replaces the commands below."""
    via: str = ""
    """How an application finds the primary.  One more driver gets this as ONETHRONE_VIA, and writes that way."""
    read_mode: str = ""
    """What the system calls the way in which the clients read, for the report."""
    committed_reads: bool = False
    """Whether a read returns only committed values.  `durability` then also covers the values that were only read."""
    write: str = ""
    read: str = ""
    read_all: str = ""
    append: str = ""
    """For `linearizable`: appends `{value}`, unless it is 0, to the list `{key}`, and prints the list."""
    not_written: tuple[int, ...] = ()
    """Exit codes that mean the server refused, and did nothing.  Other failures have an unknown outcome."""
    port: Port = 7099
    """A free port on each host's loopback address, through which the controller requests these commands."""


class MembershipTable(msgspec.Struct, frozen=True):
    """The commands that list and change the members (`membership`).  The other keys are those of `Reconfiguration`."""

    list: str = ""
    add: str = ""
    remove: str = ""
    add_learner: str = ""
    promote: str = ""
    start: str = ""
    """Runs a server that has joined, in place of the file's `start`."""
    starts_first: bool = True
    replacement: Literal["add-first", "remove-first"] = "add-first"
    same_host: bool = True
    removes_leader: bool = True
    settle_s: Annotated[float, Meta(ge=0, le=3600)] = 0.0


class AsStoreTable(msgspec.Struct, frozen=True):
    """How candidates for a lease use this system as their store.  `harness.systems.lease.stores` has the rules."""

    port: Port | None = None
    """The port for candidates.  Default: the first of `ports`."""
    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """Settings whose defaults differ in a store, such as the address at which it listens."""
    env: dict[str, str] = msgspec.field(default_factory=dict)
    """Variables for each candidate."""
    files: dict[str, str] = msgspec.field(default_factory=dict)
    """The text of each file to create in a candidate's working directory."""
    replicated: bool = True
    """False if it runs on one server only."""
    spread: bool = False
    """True if each candidate gets the address of one server, rather than of all."""
    lease_s: Annotated[float, Meta(gt=0, le=3600)] = 10.0
    """The usual duration of a lease."""
    shortest_lease_s: Annotated[int, Meta(ge=1, le=3600)] = 1
    """`--speedup` does not make the lease of a `--candidate` shorter than this."""
    failover_leases: Annotated[float, Meta(ge=1, le=100)] = 3.0
    failover_margin_s: Annotated[float, Meta(ge=0, le=3600)] = 10.0
    """The default bound of `failover` is `failover_leases` leases and this margin."""
    expires: bool = True
    """False if the lock of a holder that is cut off never expires.  `failover` is then judged only if it is claimed."""
    volatile: bool = False
    """True if it forgets its locks when a server restarts."""


class ExitTable(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One of `[[exits]]`: an exit that is the system's design.  The keys are those of `DesignedExit`."""

    faults: Texts = ()
    status: int | None = None
    line: str = ""

    def designed_exit(self) -> DesignedExit:
        """Raises ValueError."""
        return DesignedExit(faults=self.faults, status=self.status, line=self.line)


class AssumedTable(msgspec.Struct, frozen=True):
    """What running servers showed (`in_force`, `harness.systems.compose.knowledge`).  Onethrone writes it."""

    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """The settings of the built-in system that match the members' own, such as their timeouts."""
    no_deadlines: str = ""
    """Why the bounds are unknown, if they are."""
    unreadable: bool = False
    """Whether that is because reading the settings has failed."""
    no_clients: str = ""
    """Why the built-in clients cannot be used, if they cannot."""
    no_restart: str = ""
    """Why a member would not come back after a kill, if it would not."""
    login: Annotated[int, Meta(ge=0)] = 0
    """Which of the logins in the Compose file lets clients in, counted from 1.  0: they need none."""
    ports: tuple[Port, ...] = ()
    """The ports on which the members reach each other."""
    client_ports: dict[str, Port] = msgspec.field(default_factory=dict)
    status_ports: dict[str, Port] = msgspec.field(default_factory=dict)
    """By member, the port for clients, and the one at which it shows its state."""
    coordinators: Texts = ()
    """The services that decide the failover of the members, if these do not vote."""
    names: dict[str, Texts] = msgspec.field(default_factory=dict)
    """By member, what its peers call it."""
    ineligible: Texts = ()
    """The members that are never promoted."""
    without_data: Texts = ()
    """The members that only vote, and so get no clients."""
    unformed: bool = False
    """Whether the members wait to be made a cluster, which their system's `init` then does."""
    group: str = ""
    """In a system with many leaders, the group that is judged."""
    events: Texts = ()
    """The built-in system's events that the members' logs show."""
    notes: Texts = ()
    """What else you should know, such as another cluster in the file."""


class SystemFile(msgspec.Struct, frozen=True):
    """The whole file."""

    start: str = ""
    compose: str = ""
    """A Compose file, whose services take the place of `start` (`harness.systems.compose.system`)."""
    members: Texts = ()
    """Those of its services that vote, in the order of their hosts."""
    system: str = ""
    """The known system that they are, by the name of its log format."""
    assumed: AssumedTable | None = None
    ready: str = ""
    """A server counts as started once this command succeeds.  Without it, once it first reports its state."""
    init: str = ""
    """Runs once, on server 1, before there is a leader.  Every server gets its output as the file `init.out`."""
    join: str = ""
    """Runs once on each other server in turn, after `init`."""
    after_start: str = ""
    """Runs on a server after each of its starts, and after `init`.  The server is not up until it has succeeded."""
    step_down: str = ""
    """Asks this host's server to give up the lead."""
    data_dir: str = ""
    """The folder that disk faults hit, relative to the working directory."""
    log_files: Texts = ()
    """Files that the server logs to, whose lines count as its output."""
    name: str = ""
    """Defaults to the name of the file."""
    title: str = ""
    """The name that reports show, before the version."""
    id: str = "{host}"
    aliases: Texts = ()
    """More names by which servers refer to this one."""
    epoch_word: Word = "epoch"
    leader_word: Word = "leader"
    follower_word: Word = "follower"
    user: str = "nobody"
    """The user that runs all commands."""
    ports: tuple[Port, ...] = ()
    """TCP ports on which the servers reach each other."""
    detect_s: Annotated[float, Meta(gt=0, le=86_400)] = 5.0
    """Seconds until the servers notice that their leader is gone."""
    detection_s: Annotated[float, Meta(gt=0, le=86_400)] | None = None
    """The shortest silence that may cause an election.  Default: half of `detect_s`."""
    boot_s: Annotated[float, Meta(gt=0, le=3600)] = BOOT_DEADLINE_S
    """Maximum seconds from a server's start until it is up."""
    lookups: LookupTimes = LookupTimes()
    """How long a server waits for a silent resolver, and remembers answers."""
    skew_clock: bool = True
    """False leaves out the fault `clock`, for a system that relies on correct clocks."""
    survives_power_cut: bool = False
    """True if the servers sync all that they promise.  Seeds then draw `power-cut`, which needs `data_dir`."""
    known_limits: tuple[KnownLimit, ...] = ()
    """Gray faults under which it is known to lose its leader, or to stop serving."""
    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """The value of each setting: its default, unless the run sets it."""
    refusals: dict[str, str] = msgspec.field(default_factory=dict)
    """By setting, what is wrong with its value.  Each has a condition, so a valid file has none."""
    shortest_timeouts: dict[str, Any] = msgspec.field(default_factory=dict)
    """The settings that `--speedup` divides, each with its shortest value (`harness.systems.timeouts`)."""
    lowest_thresholds: dict[str, Any] = msgspec.field(default_factory=dict)
    """The settings that `--low-thresholds` lowers, each with its lowest value (`harness.systems.thresholds`)."""
    thresholds_since: str = ""
    """The first `version` that has those settings.  Empty: all."""
    oldest_releases: tuple[OldestRelease, ...] = ()
    """The oldest supported release of each product (`harness.systems.oldest_releases`)."""
    snapshot_writes: Annotated[int, Meta(ge=0)] = 0
    """How many writes a follower must miss before it needs a snapshot.  0: unknown."""
    programs: dict[str, Any] = msgspec.field(default_factory=dict)
    """Each `Program` that the commands need on the hosts, by name."""
    files: dict[str, Any] = msgspec.field(default_factory=dict)
    """Each file to create in the working directory before a server first starts: its text, or the `Path` to copy."""
    peers: PeersTable = PeersTable()
    in_force: InForceTable = InForceTable()
    poll: PollTable = PollTable()
    patterns: PatternsTable = PatternsTable()
    imports: ImportsTable = msgspec.field(default_factory=ImportsTable)
    log_format: str = ""
    """A built-in log format, whose `[patterns]` and `[imports]` follow the file's own."""
    events: dict[str, Any] = msgspec.field(default_factory=dict)
    """The `EventLines` of each event that can trigger a fault, by name."""
    exits: tuple[ExitTable, ...] = ()
    stored: StoredTable = StoredTable()
    clients: ClientsTable | None = None
    membership: MembershipTable | None = None
    services: dict[str, Any] = msgspec.field(default_factory=dict)
    """The `ServiceTable` of each service, by name."""
    replication: Replication | None = None
    as_store: AsStoreTable = msgspec.field(default_factory=AsStoreTable)
    guarantees: dict[str, Any] = msgspec.field(default_factory=dict)

    @property
    def thresholds(self) -> dict[str, Threshold]:
        """The marks for the settings in `lowest_thresholds`."""
        return {name: Threshold(lowest, self.thresholds_since) for name, lowest in self.lowest_thresholds.items()}

    @property
    def poll_patterns(self) -> dict[str, Patterns]:
        """The patterns for answers.  A `[poll]` without any takes those of `[patterns]`, except `error`."""
        if own := self.poll.by_key():
            return own
        return {key: sources for key, sources in self.patterns.by_key().items() if self.poll.command and key != "error"}

    @property
    def log_patterns(self) -> dict[str, Patterns]:
        """The patterns for the server's own lines."""
        taken = () if self.poll.by_key() else self.poll_patterns
        return {key: sources for key, sources in self.patterns.by_key().items() if key not in taken}

    def sources(self, *keys: str) -> list[Any]:
        """The patterns of these keys, from both tables."""
        return [source for table in (self.patterns, self.poll) for key in keys for source in getattr(table, key)]

    def deadline_s(self, guarantee: str) -> float | None:
        """The claimed bound of a promise in seconds, or None if it is not claimed with one."""
        return declared_s(self.guarantees.get(guarantee))


def declared_s(value: Any) -> float | None:
    """The seconds in a value of `[guarantees]`, or None if it is no bound."""
    if isinstance(value, str):
        return durations.seconds(value)
    return float(value) if type(value) in (int, float) and 0 < value < 1e9 else None
