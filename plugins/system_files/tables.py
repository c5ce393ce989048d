"""The format of a TOML system. `make reference` copies the keys' docstrings into docs/system-files.md.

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

from onethrone.checker.model.replication import Replication
from onethrone.checker.model.schema import KnownLimit, LookupTimes
from onethrone.checker.text.vocabulary import Word
from onethrone.harness.systems.interface import BOOT_DEADLINE_S, DesignedExit, Port
from onethrone.harness.util.formats import durations
from onethrone.plugins.system_files import patterns
from onethrone.plugins.system_files.placeholders import fill
from onethrone.systems import OldestRelease, Threshold

Texts = tuple[str, ...]
Patterns = tuple[Any, ...]
"""The alternative patterns of one key. Once the file is validated, each is a `patterns.Source`."""

SERVER_COMMANDS = ("start", "ready", "init", "join", "after_start", "step_down")
"""The top-level keys whose values are shell commands."""


class PeersTable(msgspec.Struct, frozen=True):
    """The `[peers]` table: how `{peers}` and `{others}` format each server, and the separator between servers."""

    format: str = "{address}"
    separator: str = ","

    def values_on(self, host: str, by_host: Mapping[str, dict[str, str]]) -> dict[str, str]:
        """Returns the placeholder values of `host` from `by_host`, if it has any, plus `{peers}` and `{others}`.

        `{peers}` lists all hosts in `by_host`, and `{others}` lists all except `host`.
        """
        peers = {name: fill(self.format, values) for name, values in by_host.items()}
        others = (peer for name, peer in peers.items() if name != host)
        lists = {"peers": self.separator.join(peers.values()), "others": self.separator.join(others)}
        return by_host.get(host, {}) | lists


class ServiceTable(msgspec.Struct, frozen=True):
    """An entry of `[services]`: a supporting process, such as a DCS or a proxy, that runs on its own hosts."""

    start: str = ""
    """The command that runs an instance. Its `{address}` is a DNS name, so listen on `0.0.0.0`."""
    count: Annotated[int, Meta(ge=0, le=9)] | None = None
    """The number of instances, named `NAME1`, `NAME2` and so on. By default there is one, named `NAME`."""
    port: Port | None = None
    """The port in the placeholder `{NAME}`, which lists the instances: `etcd1:2379,etcd2:2379`."""
    peers: PeersTable = PeersTable()
    """The format of `{peers}` and `{others}`, which list the instances of this service."""
    servers: PeersTable = PeersTable()
    """The format of `{servers}`, which lists the servers under test."""


class PatternsTable(msgspec.Struct, frozen=True):
    """The `[patterns]` table, which matches log lines. If a key has several patterns, any of them may match."""

    leads: Patterns = ()
    """The server is the leader. This key is required, here or in `[poll]`."""
    follows: Patterns = ()
    """The server follows `leader`, or is the leader if that is its own name."""
    no_leader: Patterns = ()
    """The server has no leader, for example because it is a candidate."""
    steps_down: Patterns = ()
    """The server is not the leader, but may still have one."""
    epoch: Patterns = ()
    """The server is in this epoch."""
    votes: Patterns = ()
    """The server voted for `leader` in `epoch`."""
    alias: Patterns = ()
    """The server has this name."""
    error: Patterns = ()
    """The server logged an error. It appears in the report, but does not affect the verdict."""
    replicas: Patterns = ()
    """These replicas are in sync, or eligible to lead. The report shows each change."""

    def by_key(self) -> dict[str, Patterns]:
        """Returns the patterns of each key that has any."""
        return {key: getattr(self, key) for key in patterns.FIELDS if getattr(self, key)}


class PollTable(PatternsTable, frozen=True):
    """The `[poll]` table: a status command that runs repeatedly, and the patterns that match its output."""

    command: str = ""
    every_s: Annotated[float, Meta(ge=0.05, le=60)] = 0.5
    driver: bool = False
    """True if the command is a long-running process that answers each input line with one output line."""


class InForceTable(msgspec.Struct, frozen=True):
    """The `[in_force]` table: a command that prints the effective settings of a server that Onethrone did not
    configure.
    """

    command: str = ""
    services: bool = False
    """Whether the command also runs on the hosts of the Compose services that are not cluster members."""
    clients: bool = True
    """False if the file's `[clients]` are only meant for servers that Onethrone starts itself."""
    names: dict[str, str] = msgspec.field(default_factory=dict)
    """Maps each setting to its name in the servers' own configuration, for use in messages."""


class ImportsTable(PatternsTable, frozen=True):
    """The `[imports]` table: extra patterns for `onethrone import`, which has only the logs to go by."""

    hears: Patterns = ()
    """The server heard that `leader` is the leader, which may be out of date."""
    remembers: Patterns = ()
    """This `follows` line proves contact with the leader only if its epoch is new."""
    echoes: Patterns = ()
    """This `leads` or `steps_down` line may be logged late."""
    misses: Patterns = ()
    """A request failed because there was no leader."""
    sees: Patterns = ()
    """This `leads` or `follows` line proves that the leader is working."""
    unrelated: Patterns = ()
    """This line is not a symptom, even if a symptom pattern matches it."""
    recognize: Patterns = ()
    """This line comes from this system."""
    writer: Patterns = ()
    """The named server wrote this line. Use it when servers share a log file."""
    names: Patterns = ()
    """These names all belong to the same server."""
    cluster: Patterns = ()
    """The server belongs to this cluster."""
    group: Patterns = ()
    """This line is about a group that has its own leader."""
    version: Patterns = ()
    """The server runs this release."""
    started: Patterns = ()
    """A process started."""
    stopped: Patterns = ()
    """A process is shutting down gracefully."""
    symptoms: dict[str, Any] = msgspec.field(default_factory=dict)
    """The patterns for each kind of symptom, such as a slow disk."""
    quorum: bool = True
    """False if the leader needs no quorum of followers, because it holds a lock in an external service."""
    voter: str = ""
    """A pattern for a line that only voting members log. By default, every server that logs a role is a voter."""
    restarts_itself: bool = False
    """Whether a single process may log its startup message more than once."""
    standing_leader: bool = True
    """False if the servers elect a leader only for a single task, as Sentinels do for one failover."""
    sharded: bool = False
    """Whether a cluster has several shards, each with its own primary."""
    decided_by: Texts = ()
    """The log formats of the systems that can coordinate this system's failover, such as a DCS."""

    def by_key(self) -> dict[str, Patterns]:
        """Returns the patterns of each key that has any, followed by the patterns of each kind of symptom."""
        keys = (*patterns.FIELDS, *patterns.IMPORT_FIELDS)
        symptoms = {kind: tuple(self.symptoms[kind]) for kind in patterns.SYMPTOM_FIELDS if kind in self.symptoms}
        return {key: getattr(self, key) for key in keys if getattr(self, key)} | symptoms


class StoredTable(msgspec.Struct, frozen=True):
    """The `[stored]` table: a command that prints a stopped server's persisted epoch and vote, and its patterns."""

    command: str = ""
    epoch: Patterns = ()
    votes: Patterns = ()

    def by_key(self) -> dict[str, Patterns]:
        """Returns the patterns of each key that has any."""
        return {key: getattr(self, key) for key in ("epoch", "votes") if getattr(self, key)}


class ClientsTable(msgspec.Struct, frozen=True):
    """The `[clients]` table: commands that write and read integers. Each runs on the host of the server it queries."""

    command: str = ""
    """A long-running client (a driver). It replaces the shell commands below."""
    proxy: str = ""
    """The `NAME:PORT` of a proxy in front of the primary. An extra driver gets it in `ONETHRONE_VIA`."""
    read_mode: str = ""
    """The system's own name for the consistency level of these reads. The report shows it."""
    committed_reads: bool = False
    """Whether reads return only committed values. If so, `durability` also covers every value that was read."""
    write: str = ""
    """A shell command that stores `{value}`."""
    read: str = ""
    """A shell command that prints `{value}` if the server has it, and otherwise nothing."""
    read_all: str = ""
    """A shell command that prints all values."""
    append: str = ""
    """A shell command that appends `{value}` to the list `{key}`, unless the value is 0, and prints the list."""
    not_written: tuple[int, ...] = ()
    """Exit codes that mean the server rejected the request. After any other failure, the outcome is unknown."""
    port: Port = 7099
    """A free loopback port, on which Onethrone sends its requests to these commands."""


class MembershipTable(msgspec.Struct, frozen=True):
    """The `[membership]` table: commands that list, add and remove members."""

    list: str = ""
    """Prints the names of the members that this server knows, with `learner` after each non-voter. Required."""
    add: str = ""
    """Adds a voter. Write `"true"` if a new server joins by itself. Required without `add_learner`."""
    remove: str = ""
    """Removes a member. Required."""
    add_learner: str = ""
    """Adds a member that does not vote yet."""
    promote: str = ""
    """Promotes a learner to a voter. It must exit with 3 until the learner has caught up."""
    start: str = ""
    """The command that runs a newly added server. It replaces the top-level `start`."""
    starts_first: bool = True
    """False if a new server can start only after `add`."""
    replacement: Literal["add-first", "remove-first"] = "add-first"
    """The order of a replacement. The alternative is `"remove-first"`."""
    same_host: bool = True
    """False if a new server cannot reuse a removed server's name or address."""
    removes_leader: bool = True
    """False if a leader must `step_down` before it is removed."""
    settle_s: Annotated[float, Meta(ge=0, le=3600)] = 0.0
    """How long the system rejects changes after a start or another change."""


class AsStoreTable(msgspec.Struct, frozen=True):
    """The `[as_store]` table: how candidates use this system as their lock service (see
    `plugins.leases.systems.stores`).
    """

    port: Port | None = None
    """The port that candidates connect to. Default: the first entry of `ports`."""
    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """Settings that have a different default in a lock service, such as the listen address."""
    env: dict[str, str] = msgspec.field(default_factory=dict)
    """Environment variables for each candidate."""
    files: dict[str, str] = msgspec.field(default_factory=dict)
    """Files to create in each candidate's working directory, as a map from name to content."""
    lab_files: dict[str, str] = msgspec.field(default_factory=dict)
    """Files that client libraries expect at an absolute path, which must be in /run. Only lab hosts get them."""
    replicated: bool = True
    """False if the lock service can only run on a single server."""
    servers: Annotated[int, Meta(ge=1, le=9)] | None = None
    """The default number of servers. Default: 3 for a primary with replicas, and otherwise 1."""
    spread: bool = False
    """True if each candidate gets the address of only one server, instead of all addresses."""
    lease_s: Annotated[float, Meta(gt=0, le=3600)] = 10.0
    """The lease duration to assume if the user does not give one."""
    shortest_lease_s: Annotated[int, Meta(ge=1, le=3600)] = 1
    """The shortest lease to which `--speedup` may reduce that of a `--candidate`."""
    failover_leases: Annotated[float, Meta(ge=1, le=100)] = 3.0
    failover_margin_s: Annotated[float, Meta(ge=0, le=3600)] = 10.0
    """The default failover deadline is `failover_leases` lease durations plus this margin."""
    expires: bool = True
    """False if a paused or isolated holder may keep its lock forever. A late failover is then only a warning."""
    volatile: bool = False
    """True if the lock service loses its locks when a server restarts."""
    session_locks: str = ""
    """A command that prints how many locks belong to sessions, ten times a second for a few seconds. If it is set,
    `expires` and `volatile` only apply to candidates that are seen to hold such locks."""
    protocol: Literal["", "etcd", "kubernetes", "postgres", "redis", "zookeeper"] = ""
    """The protocol on `port`, if Onethrone knows it. It can then ask who holds a lock, and break requests."""
    lock_owners: str = ""
    """For another protocol, a command that prints a line for each held lock: its key, a space, and its owner."""


class ExitTable(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of `[[exits]]`: a case in which the server exits by design. `DesignedExit` describes the keys."""

    faults: Texts = ()
    status: int | None = None
    line: str = ""

    def designed_exit(self) -> DesignedExit:
        """Converts this entry to a `DesignedExit`. Raises ValueError if it is invalid."""
        return DesignedExit(faults=self.faults, status=self.status, line=self.line)


class AssumedTable(msgspec.Struct, frozen=True):
    """The `[assumed]` table: what Onethrone detected on the running servers. Onethrone writes this table itself."""

    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """The members' effective settings, such as timeouts, under the names that the built-in system uses."""
    inferred: Texts = ()
    """The settings that are only a guess. The file's own `[settings]` can confirm or correct them."""
    no_deadlines: str = ""
    """Why no deadlines could be derived. Empty if they could."""
    unreadable: bool = False
    """True if the deadlines are missing because the settings could not be read."""
    no_clients: str = ""
    """Why the built-in clients cannot be used. Empty if they can."""
    no_restart: str = ""
    """Why a killed member would not be able to restart. Empty if it would."""
    login: Annotated[int, Meta(ge=0)] = 0
    """Which set of credentials in the Compose file the clients use, counted from 1. 0 means that they need none."""
    ports: tuple[Port, ...] = ()
    """The ports that the members use to talk to each other."""
    client_ports: dict[str, Port] = msgspec.field(default_factory=dict)
    """The client port of each member."""
    status_ports: dict[str, Port] = msgspec.field(default_factory=dict)
    """The port on which each member reports its status."""
    coordinators: Texts = ()
    """The services that coordinate failover, if the members do not elect a leader themselves."""
    names: dict[str, Texts] = msgspec.field(default_factory=dict)
    """The names by which each member is known to its peers."""
    ineligible: Texts = ()
    """The members that are never promoted."""
    ineligible_setting: str = ""
    """The name of the setting that makes those members ineligible."""
    untested_settings: Texts = ()
    """The settings that are on, but that no run can test."""
    uneven: dict[str, Texts] = msgspec.field(default_factory=dict)
    """Maps each setting that differs, by the servers' own name for it, to the hosts on which it is off or lower."""
    without_data: Texts = ()
    """The members that vote but hold no data. No clients connect to them."""
    learners: Texts = ()
    """The members that do not vote."""
    delays_s: dict[str, Annotated[float, Meta(gt=0, lt=1e9)]] = msgspec.field(default_factory=dict)
    """The delay of each delayed replica."""
    unformed: bool = False
    """True if the cluster has not been initialized yet. The built-in system's `init` command then initializes it."""
    group: str = ""
    """The group to check, in a system that has a leader for each group."""
    events: Texts = ()
    """The events of the built-in system that appear in the members' logs."""
    notes: Texts = ()
    """Other things that the user should know, such as a second cluster in the Compose file."""


class SystemFile(msgspec.Struct, frozen=True):
    """The top level of a system file."""

    start: str = ""
    """The command that runs a server in the foreground. It runs again after each kill. Its output is the log."""
    compose: str = ""
    """A Compose file. Its services replace `start` (`plugins.compose.system`)."""
    members: Texts = ()
    """The Compose services that are members of the cluster, in host order."""
    system: str = ""
    """The built-in system that the members run, given as the name of its log format."""
    assumed: AssumedTable | None = None
    witnesses: Texts = ()
    """The servers that vote but store no data (see `plugins.system_files.roles`)."""
    learners: Texts = ()
    """The servers that store data but do not vote."""
    delayed_replicas: dict[str, Any] = msgspec.field(default_factory=dict)
    """The servers that apply writes late on purpose, each with its delay."""
    ready: str = ""
    """A health check. A server counts as started once it succeeds, or by default once it first reports its state."""
    init: str = ""
    """Initializes the cluster. It runs once, on server 1, and every server gets its output in the file `init.out`."""
    join: str = ""
    """Runs once on each of the other servers, one at a time, after `init`."""
    after_start: str = ""
    """Runs after `init` and after every restart. The server counts as started only once it has succeeded."""
    step_down: str = ""
    """A command that asks this server to give up its leadership. It may run on a follower, and is allowed to fail."""
    step_down_loses_writes: bool = False
    """Whether `step_down` loses writes by design. If so, random schedules leave it out by default."""
    data_dir: str = ""
    """The data directory, relative to the working directory. Disk faults are injected there."""
    log_files: Texts = ()
    """The server's log files. Prefer stdout, because a kill can lose a file's last lines."""
    name: str = ""
    """The name of the runs. It defaults to the name of the file, with `-` for dots and spaces."""
    title: str = ""
    """The display name in reports. The version is appended to it."""
    id: str = "{host}"
    """The main name by which the servers refer to each other."""
    aliases: Texts = ()
    """Other names by which a server appears in logs and status output."""
    epoch_word: Word = "epoch"
    """The word for an epoch in reports, such as `term`."""
    leader_word: Word = "leader"
    """The word for the leader in reports."""
    follower_word: Word = "follower"
    """The word for a follower in reports."""
    user: str = "nobody"
    """The user that runs all commands."""
    ports: tuple[Port, ...] = ()
    """The TCP ports that the servers use to talk to each other."""
    url: str = ""
    """The connection string that an application gets in `ONETHRONE_URL`. `{servers}` lists each `HOST:PORT`.
    With `{server}`, there is one URL for each server, and commas separate them. A password in it is masked."""
    detect_s: Annotated[float, Meta(gt=0, le=86_400)] = 5.0
    """How many seconds the servers need to detect that their leader has failed."""
    detection_s: Annotated[float, Meta(gt=0, le=86_400)] | None = None
    """The shortest loss of contact that can trigger an election, in seconds. Default: half of `detect_s`."""
    boot_s: Annotated[float, Meta(gt=0, le=3600)] = BOOT_DEADLINE_S
    """How many seconds a server may take to start, and a restarted follower may take to rejoin."""
    lookups: LookupTimes = LookupTimes()
    """The server's DNS `timeout_s`, and how long it caches answers and failures: `cache_s` and `negative_cache_s`."""
    skew_clock: bool = True
    """False disables the `clock` fault. Use it for a system that requires accurate clocks."""
    survives_power_cut: bool = False
    """True if the servers fsync all that they acknowledge. Random schedules then include `power-cut`, which needs
    `data_dir`.
    """
    automatic_handover: bool = False
    """True if priorities or balancing move the leader on purpose. Otherwise, such a handover is a warning."""
    known_limits: tuple[KnownLimit, ...] = ()
    """Gray failures under which the system is known to lose its leader or to stop serving."""
    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """The value of each setting: its default, unless the run overrides it."""
    own_names: dict[str, str] = msgspec.field(default_factory=dict)
    """Maps the system's own name for a setting to its name in `settings` (see `harness.systems.own_names`)."""
    refusals: dict[str, str] = msgspec.field(default_factory=dict)
    """Error messages for invalid values, by setting. Each has a `when` condition, so this is empty for valid values."""
    shortest_timeouts: dict[str, Any] = msgspec.field(default_factory=dict)
    """The timeout settings that `--speedup` shortens, each with its minimum (see `harness.systems.timeouts`)."""
    lowest_thresholds: dict[str, Any] = msgspec.field(default_factory=dict)
    """The settings that `--low-thresholds` lowers, each with its minimum (see `harness.systems.thresholds`)."""
    thresholds_since: str = ""
    """The first `version` that has the settings in `lowest_thresholds`. Empty if all versions have them."""
    oldest_releases: tuple[OldestRelease, ...] = ()
    """The oldest supported release of each product (`harness.systems.oldest_releases`)."""
    snapshot_writes: Annotated[int, Meta(ge=0)] = 0
    """How many writes a follower must miss before it needs a snapshot. 0 means unknown."""
    programs: dict[str, Any] = msgspec.field(default_factory=dict)
    """The programs that the commands need on the hosts, as a map from name to `Program`."""
    files: dict[str, Any] = msgspec.field(default_factory=dict)
    """Files to create in the working directory before the first start. Each is its content, or a `Path` to copy."""
    peers: PeersTable = PeersTable()
    in_force: InForceTable = InForceTable()
    poll: PollTable = PollTable()
    patterns: PatternsTable = PatternsTable()
    imports: ImportsTable = msgspec.field(default_factory=ImportsTable)
    log_format: str = ""
    """A built-in log format, such as `hashicorp-raft`. Its patterns are added after those of this file."""
    events: dict[str, Any] = msgspec.field(default_factory=dict)
    """The log events that can trigger a fault, as a map from name to `EventLines`."""
    promotion_refused: dict[str, Any] = msgspec.field(default_factory=dict)
    """Maps a setting to the pattern with which a replica says that the setting forbids its promotion."""
    exits: tuple[ExitTable, ...] = ()
    stored: StoredTable = StoredTable()
    clients: ClientsTable | None = None
    membership: MembershipTable | None = None
    services: dict[str, Any] = msgspec.field(default_factory=dict)
    """Supporting services, as a map from name to `ServiceTable`."""
    replication: Replication | None = None
    plugins: Texts = ()
    """The plug-ins that have rules for this system, such as allowances for its deadlines."""
    as_store: AsStoreTable = msgspec.field(default_factory=AsStoreTable)
    guarantees: dict[str, Any] = msgspec.field(default_factory=dict)

    @property
    def thresholds(self) -> dict[str, Threshold]:
        """The `Threshold` annotation for each setting in `lowest_thresholds`."""
        return {name: Threshold(lowest, self.thresholds_since) for name, lowest in self.lowest_thresholds.items()}

    @property
    def confirmed(self) -> dict[str, Any]:
        """The non-empty values in `[settings]` with which the user confirms or overrides a guess in `[assumed]`."""
        names = self.assumed.inferred if self.assumed else ()
        return {name: self.settings[name] for name in names if self.settings.get(name)}

    @property
    def poll_patterns(self) -> dict[str, Patterns]:
        """The patterns for a poll's output. A `[poll]` table without patterns uses `[patterns]`, except `error`."""
        if own := self.poll.by_key():
            return own
        return {key: sources for key, sources in self.patterns.by_key().items() if self.poll.command and key != "error"}

    @property
    def log_patterns(self) -> dict[str, Patterns]:
        """The patterns for the server's log lines: those in `[patterns]` that `[poll]` does not use."""
        taken = () if self.poll.by_key() else self.poll_patterns
        return {key: sources for key, sources in self.patterns.by_key().items() if key not in taken}

    def sources(self, *keys: str) -> list[Any]:
        """Returns all patterns for these keys, from both `[patterns]` and `[poll]`."""
        return [source for table in (self.patterns, self.poll) for key in keys for source in getattr(table, key)]

    def deadline_s(self, guarantee: str) -> float | None:
        """Returns the deadline that the file declares for a guarantee, in seconds, or None if it declares none."""
        return declared_s(self.guarantees.get(guarantee))


def declared_s(value: Any) -> float | None:
    """Converts a value of `[guarantees]`, such as "10s" or 10, to seconds. Returns None if it is not a duration."""
    if isinstance(value, str):
        return durations.seconds(value)
    return float(value) if type(value) in (int, float) and 0 < value < 1e9 else None
