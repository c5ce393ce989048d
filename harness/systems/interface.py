"""The interface between the harness and a system under test.  Plug-ins import it as `onethrone.systems`.

The model.  A *plug-in* is a class that the harness instantiates for one ensemble: `System(settings, ensemble)`.  It
runs nothing itself.  It only describes the system:

    profile()                  the promises that the system claims, their bounds, and the features that it supports
    identity(host)             the id that the system itself uses for the server on a host
    log_parser(host)           the file in which that server reports its state, and how to parse it
    lifecycle()                a server's files, the command that starts it, and the logs to fetch after the run
    clients()                  how to write and read values; with None, durability is not judged
    unsupported_faults(host)   the kinds of fault that do not apply to this system, each with a reason

Everything else is optional.  To add a capability, implement one of the `Supports...` protocols, or `Versioned`.
Systems that speak the same protocol can share an ensemble, which is a system itself: `harness.systems.mixed`.

The rules:

1.  To check a plan or generate a schedule, the harness creates the system before any host exists.  Its nodes then have
    no address.  `profile`, `identity`, `clients` and `unsupported_faults` must still work.
2.  A `ServerReport` describes one instant.  A field that the server did not report is None.  It is never filled in
    from another report.
3.  Bounds are in seconds and come from the plug-in.  They go into the history's `run` op: checkers know no formula.
4.  A promise that the system does not claim is measured and shown, but does not affect the verdict.
5.  Nothing outside `harness/systems/` treats a system specially by its name.

Example: `tests/toys/claimant.py` is a complete plug-in in one file.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Annotated, Any, Literal, Protocol, runtime_checkable

import msgspec

from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE, ElectionKind
from onethrone.checker.schema import LeaseTerms
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness import UsageError
from onethrone.harness.systems.reports import LogParser, ReportedError, StateReport, StoredState
from onethrone.harness.workloads.interface import Clients, Connect

Port = Annotated[int, msgspec.Meta(gt=0, le=65_535)]
"""The type of a port number in `Settings`.  A plan with a value outside 1 to 65535 is rejected."""


@dataclass(frozen=True)
class Node:
    """Where one server runs.

    Attributes:
        host: The name of its host, such as `n1`.  A host runs one server, so this also names the server.
        sid: Its server id in the history, counting from 1.
        address: The address at which its peers reach it.  Empty before hosts exist.
        directory: The absolute path of its working directory on the host.  Empty before hosts exist.
    """

    host: str
    sid: int
    address: str = ""
    directory: str = ""

    @property
    def peer_address(self) -> str:
        """The address as it is written before `:PORT`, with IPv6 in brackets.  The host's name before hosts exist."""
        return f"[{self.address}]" if ":" in self.address else self.address or self.host

    @property
    def client_address(self) -> str:
        """The loopback address for clients.  Servers that share a machine's ports each have their own."""
        return self.address if self.address.startswith("127.") else "127.0.0.1"


@dataclass(frozen=True)
class Ensemble:
    """The servers of one run.

    Attributes:
        nodes: The servers by host, in the order of their sids.
        observers: The hosts whose servers do not vote.
        groups: With hierarchical quorums, the hosts in each group of voters.
        weights: With hierarchical quorums, the weights that are not 1, by host.
        bug: The name of a planted bug, which tests the harness itself.  Empty for the correct server.
        found_names: The names that servers have given themselves at run time, by host.  Log parsers fill it in.
        is_store: Whether candidates on other hosts keep a lease in it.  Its servers must then accept clients at
            `Node.address`, too.
    """

    nodes: Mapping[str, Node]
    observers: Collection[str] = ()
    groups: Sequence[Sequence[str]] = ()
    weights: Mapping[str, int] = field(default_factory=dict)
    bug: str = ""
    found_names: dict[str, Sequence[str]] = field(default_factory=dict, compare=False, repr=False)
    is_store: bool = False

    def sids(self, hosts: Iterable[str]) -> list[int]:
        """Translate host names to server ids.

        Args:
            hosts: Hosts of this ensemble.

        Returns:
            Their sids, in the same order.

        Raises:
            KeyError: A host is not in the ensemble.
        """
        return [self.nodes[host].sid for host in hosts]


# ---- what a system promises ------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class PromiseClaim:
    """What a system claims about one promise.  A promise that a profile does not mention is claimed to hold always.

    The exception is `linearizable-reads`, which is judged only if the profile claims it.

    Attributes:
        promise: The name of the promise, such as `unique-leader` (docs/history.md).
        kind: `always` if it must always hold, `within` if it must hold within `bound_s`, or `reported` if it is only
            measured and shown.
        bound_s: The bound in seconds.  `convergence` and `stepping-down` need one even if they are only reported,
            because it sets the length of the recovery phases at the end of a run.
        formula: How the bound follows from the settings, for people to read.
        why: Why the promise is only reported.
    """

    promise: str
    kind: Literal["always", "within", "reported"] = "always"
    bound_s: float = 0.0
    formula: str = ""
    why: str = ""


@dataclass(frozen=True)
class ServerPort:
    """A port on which every server listens.

    Attributes:
        number: The port number.
        protocol: `tcp` or `udp`.
        peers: True if other servers connect to it.  False if only clients do, which arrive through SSH.
    """

    number: int
    protocol: Literal["tcp", "udp"] = "tcp"
    peers: bool = True


RUN_S = 60.0
"""Default length of a run, in seconds."""
BOOT_BOUND_S = 15.0
"""Default bound, in seconds, on the time from a server's start to its first `StateReport`."""


def run_length_s(claims: Iterable[PromiseClaim], detect_s: float) -> float:
    """Suggest a value for `Timing.run_s`, for a system whose bounds depend on its settings.

    Args:
        claims: The system's claims.  Each of a run's two recovery phases may take a third longer than their bounds.
        detect_s: See `Timing.detect_s`.  The faults get twelve times as long.

    Returns:
        Seconds, rounded up to half a minute, and at least `RUN_S`.
    """
    recovery_s = max((claim.bound_s for claim in claims), default=0.0) * 4 / 3
    return max(RUN_S, 30.0 * math.ceil((2 * recovery_s + 12 * detect_s) / 30))


@dataclass(frozen=True, kw_only=True)
class Timing:
    """How long a system takes, in seconds.  The lengths of faults and of runs follow from this.

    Attributes:
        detect_s: Until the whole ensemble has noticed that its leader is gone.  Faults that are meant to force an
            election last longer than this.
        detection_s: The shortest silence that can trip the failure detector.  Defaults to `detect_s`.
        typical_boot_s: How long a server typically takes to start, if that is long.  A time limit has to leave room
            for that after a burst.
        boot_bound_s: The maximum from a server's start to its first `StateReport`, even on a busy host with no peer in
            reach.  A run in which a server takes longer is not valid.
        restart_s: From a cold start of all servers until clients can write.  If it is not 0, storms include a cold
            start that one server misses.  That server then votes with a stale disk.
        run_s: The length of a run that has no time limit.  Slow elections need longer runs: see `run_length_s`.
    """

    detect_s: float
    detection_s: float | None = None
    typical_boot_s: float = 0.0
    boot_bound_s: float = BOOT_BOUND_S
    restart_s: float = 0.0
    run_s: float = RUN_S

    @property
    def silence_s(self) -> float:
        """`detection_s`, or its default."""
        return self.detection_s or self.detect_s


@dataclass(frozen=True, kw_only=True)
class Features:
    """How a system differs from one in which a majority of equal voters keeps one leader.

    Attributes:
        observers: Whether a server may take part without a vote.
        groups: Whether quorums may be hierarchical.
        many_leaders: Whether it elects a leader for each of many groups.  The log parser announces each group with
            `GroupCreated`.
        groups_prepared: Whether it has no group, and so no leader, until `ServerSpec.prepare` has created one.
        one_group: With many leaders, the settings that leave one group for clients, such as `{"streams": 1}`.
            `failover` uses them, because it needs a fault to affect every write.
        standing_leader: False if it elects a leader only for one job, as Redis Sentinel does for a failover.  Time
            without a leader is then not measured, unless a claim bounds it.
        protocol: The name of its wire protocol.  Systems with the same protocol, ports and settings can share an
            ensemble.  Empty if it can only be tested alone.
        bugs: The names of the bugs that can be planted.
        simulated: Whether the simulator runs this system's protocol core.
    """

    observers: bool = False
    groups: bool = False
    many_leaders: bool = False
    groups_prepared: bool = False
    one_group: Mapping[str, Any] = field(default_factory=dict)
    standing_leader: bool = True
    protocol: str = ""
    bugs: Collection[str] = ()
    simulated: bool = False


@dataclass(frozen=True)
class Profile:
    """What a system promises, and what else holds for all its servers.  It depends on the ensemble and the settings.

    Attributes:
        name: One word.  Runs are named after it.
        claims: The promises that have a bound or that the system does not make, and `linearizable-reads` if it does.
        timing: How long it takes to notice a failure, and to start.
        title: The name that reports show, such as "Apache ZooKeeper".  Defaults to `name`.
        words: Its own words, which reports use: `RAFT`, or for example `Vocabulary.of(leader="primary")`.
        features: What is unusual about its elections.
        settings: Settings to record in the `run` op.
        ports: Before a run, the harness checks that they are free on every host, and that peers can reach them.
        client_port: The port to which endpoints lead.  Default: the first TCP port of `ports` that peers do not use.
        complete_reports: Whether a server reports every change of its state.  Logs and polls do not, so their silence
            is not evidence.
        reports_from: What the user should check when reports are missing or contradicted, as a noun phrase such as
            "the level of the log".
        read_mode: What it calls the way in which clients read, such as "serializable".  Reports show it.
        leader_reads: Whether followers may refuse `read_all` with `OperationFailed`.  If they all do, the
            leader's final read is enough for `durability`.
        systems: In a mixed ensemble, the title of each host's system.
        lease: The lease for which `candidates` compete.  None if the servers elect a leader among themselves.
        candidates: By the host of each candidate, the hosts of the store whose addresses it has.
        first_act_s: Maximum seconds from the start of the candidates to the first act.
        prints_acts: Whether they print the word ACT.  If not, a pattern or a probe finds their acts.
        libraries: The candidates' programs and packages, each with its release or "".
        usual_hosts: The number of hosts for the store and the candidates, if the user names none.
        client_ports: By host, a port that takes the place of `client_port`.
        own_user: The user that runs the server and the commands that poll it.  `cut-clients` spares its connections.
    """

    name: str
    claims: Sequence[PromiseClaim]
    timing: Timing
    _: KW_ONLY
    title: str = ""
    words: Vocabulary = field(default_factory=Vocabulary.of)
    features: Features = field(default_factory=Features)
    settings: Mapping[str, Any] = field(default_factory=dict)
    ports: Sequence[ServerPort] = ()
    client_port: int | None = None
    complete_reports: bool = False
    reports_from: str = ""
    read_mode: str = ""
    leader_reads: bool = False
    systems: Mapping[str, str] = field(default_factory=dict)
    lease: LeaseTerms | None = None
    candidates: Mapping[str, Sequence[str]] = field(default_factory=dict)
    first_act_s: float = 0.0
    prints_acts: bool = True
    libraries: Mapping[str, str] = field(default_factory=dict)
    usual_hosts: int = 0
    client_ports: Mapping[str, int] = field(default_factory=dict)
    own_user: str = ""

    @property
    def election(self) -> ElectionKind:
        """How the system's leader is chosen."""
        return AMONG_SERVERS if self.lease is None else THROUGH_LEASE

    @property
    def lease_time_s(self) -> float:
        """The duration of the lease, which is the unit of time for its schedules; 0 among servers."""
        return self.lease.duration_s if self.lease else 0.0

    @property
    def default_port(self) -> int:
        """`client_port`, or its default; 0 if there is none."""
        for_clients = (port.number for port in self.ports if port.protocol == "tcp" and not port.peers)
        return next(for_clients, 0) if self.client_port is None else self.client_port


# ---- how a server runs -----------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Command:
    """How to start a server.  The process must be the server itself, in the foreground.

    Attributes:
        argv: The program and its arguments.
        cwd: The absolute path of its working directory.
        output: The absolute path of the file to which its stdout and stderr are appended.
        env: Variables to add to the host's environment.
        clck: The address and port at which the server answers the four-letter word `clck` with its own clocks.  Only
            Onethrone's server does.  With None, clock faults are verified without it.
        restart_s: Seconds after which it is started again when it exits by itself.  With None it stays down.
        reader: A program that reads the server's output from a terminal, and writes to `output` in its place.  No
            fault reaches it, and it lasts as long as the run.
        clock: What a clock fault skews: `monotonic` for both of the server's clocks, or `wall` for that one alone.
    """

    argv: tuple[str, ...]
    cwd: str
    output: str
    env: dict[str, str] = field(default_factory=dict)
    clck: tuple[str, int] | None = None
    restart_s: float | None = None
    reader: tuple[str, ...] = ()
    clock: Literal["monotonic", "wall"] = "monotonic"


class Lifecycle(Protocol):
    """How to install and start a server, and which logs to fetch.  Paths are relative to `Node.directory`."""

    def files(self, host: str) -> dict[str, bytes]:
        """List the files to install before the server first starts.

        Args:
            host: The server's host.

        Returns:
            The content of each file, by path.  ELF programs are made executable.
        """

    def command(self, host: str) -> Command:
        """Describe how to start the server.  The same command restarts it after a fault.

        Args:
            host: The server's host.

        Returns:
            The command to run there.
        """

    def logs(self, host: str) -> tuple[str, ...]:
        """List the files to copy into the run's folder when the run finishes.

        Args:
            host: The server's host.

        Returns:
            Their paths.
        """


@dataclass(frozen=True)
class Program:
    """A command or a library that a server needs.  Give at most one source.  With none, the hosts must have it.

    Attributes:
        name: The command or the Python module, which is checked on the hosts.  For what is not fetched, it may be an
            absolute path.
        conda: Its package on conda-forge.
        pypi: Its project on PyPI, perhaps with extras, as in "patroni[etcd3]".
        upload: The absolute path of a file or a folder on the controller.
        debian: Its Debian package.  The harness never installs it, but names it if a host lacks the program.
        version: The release to fetch.  Empty for the one that is newest when it is first fetched.
        user: The user that runs it.
    """

    name: str
    conda: str = ""
    pypi: str = ""
    upload: str = ""
    debian: str = ""
    version: str = ""
    user: str = "root"

    @property
    def is_fetched(self) -> bool:
        """Whether the harness puts it on the hosts."""
        return bool(self.conda or self.pypi or self.upload)


@runtime_checkable
class SupportsPrograms(Protocol):
    """A `Lifecycle` that names its programs.  Before a run, the harness fetches them and checks them on the hosts.

    Fetched programs come first on the `PATH` and `PYTHONPATH` of the lifecycle's commands.  `programs/NAME` in
    `Node.directory` is a link to the uploaded file or folder, or to the package's files.  The history records their
    versions and hashes.
    """

    def programs(self, host: str) -> Sequence[Program]:
        """List the programs.  This must not fetch anything.

        Args:
            host: The server's host.

        Returns:
            Everything that the server and the lifecycle's other commands need there.
        """


@runtime_checkable
class SupportsDataDir(Protocol):
    """A `Lifecycle` whose servers store everything in one directory.  Faults of disks and data require this."""

    def data_dir(self, host: str) -> str:
        """Name the data directory.

        Args:
            host: The server's host.

        Returns:
            Its path relative to `Node.directory`, or "" if this server has none.
        """


@runtime_checkable
class SupportsInspection(Protocol):
    """A `Lifecycle` that searches the servers' files for damage after all servers have stopped."""

    def inspection_dir(self, host: str) -> str:
        """Name the directory to fetch for `inspect`.

        Args:
            host: The server's host.

        Returns:
            Its path relative to `Node.directory`, or "" if there is nothing to inspect.
        """

    def inspect(self, folders: Mapping[str, Path]) -> Iterable[tuple[str, ReportedError]]:
        """Inspect the files of all servers together.

        Args:
            folders: The local copy of each `inspection_dir`, by host.  Hosts are not trusted, so limit what you read.

        Returns:
            Each error, with the host that it belongs to.
        """


@runtime_checkable
class SupportsInit(Protocol):
    """A `Lifecycle` whose servers elect no leader until commands have made a cluster of them."""

    def init_commands(self, host: str, within_s: float) -> Sequence[Sequence[str]]:
        """Describe the commands.  They run once, as root, as soon as the servers' processes have been started.

        The hosts take turns: each runs its first command, then each runs its second, and so on.  A command's standard
        input is the output of the one before it, so a token can travel from one host to the next.  If a command fails,
        the run ends with its standard error as the reason.

        Args:
            host: The host on which they run.
            within_s: Seconds for which each command may wait for the servers, or retry.

        Returns:
            The program and the arguments of each command.  Empty if this system needs none.
        """


@runtime_checkable
class SupportsPrepare(Protocol):
    """A `Lifecycle` whose cluster needs setup before faults can start, such as tables or streams."""

    def prepare(self, host: str) -> Sequence[str]:
        """Describe the setup command.  It runs once, as soon as all servers follow one leader.

        With `Features.groups_prepared` it runs as soon as all servers have started, and must wait until they are ready.

        Args:
            host: The first host, on which the command runs.

        Returns:
            The program and its arguments.
        """


@runtime_checkable
class SupportsStepDown(Protocol):
    """A `Lifecycle` whose leader can be asked to step down.  The `step-down` fault requires this."""

    def step_down(self, host: str) -> Sequence[str] | None:
        """Describe the command that asks a server to step down.

        The command must print the server's response, and exit with 0 if the server received the request, whether it
        leads or not.

        Args:
            host: The server's host, on which the command runs.

        Returns:
            The program and its arguments, or None if this server does not support it.
        """


@runtime_checkable
class SupportsStoredState(Protocol):
    """A `Lifecycle` whose servers store their epochs and votes in files that the plug-in can parse.

    Whenever a server's process exits, the host's injector reads the files before it starts another one.  So the process
    that `command` starts must be the one that writes them.  The `stored` promise compares them with what the server had
    reported: Raft requires term and vote on disk before a server responds (Ongaro and Ousterhout 2014, figure 2).
    """

    def state_files(self, host: str) -> tuple[str, ...]:
        """List the files.

        Args:
            host: The server's host.

        Returns:
            Paths relative to `Node.directory`.  `*` matches any name, as in `js/*/tav.idx`.
        """

    def parse_state_files(self, host: str, files: Mapping[str, bytes]) -> Iterable[StoredState]:
        """Parse the files of a server that has stopped.

        Args:
            host: The server's host.
            files: The content of each file that exists, by path.

        Returns:
            The state on disk, one for each group.
        """


@runtime_checkable
class SupportsLiveStoredState(SupportsStoredState, Protocol):
    """A `Lifecycle` whose state files are also read while the server runs, to catch a vote that is briefly lost.

    Each file is read as soon as it is written.  Of two writes within about a millisecond, only the second is seen.
    """

    def parse_changed_files(self, host: str, files: Mapping[str, bytes]) -> Iterable[StoredState]:
        """Parse files that a running server has just written.  Only the `votes` promise uses the result.

        Args:
            host: The server's host.
            files: The content of each changed file, by path.

        Returns:
            Only what is certain.  Leave out anything that may be a write in progress.
        """


# ---- the system, and its optional capabilities -----------------------------------------------------------------------


class System(Protocol):
    """A system under test, for one ensemble.  Your plug-in implements this, and does not need to inherit from it.

    Attributes:
        Settings: A subclass of `msgspec.Struct` in which every field has a default.  Its fields are the keys of
            `[system.NAME]` in a plan.  A field whose name ends in `_s` is in seconds, and also accepts "10m".
    """

    Settings: Any

    def __init__(self, settings: Any, ensemble: Ensemble) -> None:
        """Create the system for one ensemble.

        Args:
            settings: An instance of `Settings`.
            ensemble: The servers of the run.  Their addresses are empty before hosts exist.

        Raises:
            UsageError: The system cannot run with these settings on this ensemble.
        """

    def profile(self) -> Profile:
        """Describe the system.

        Returns:
            Its claims, timing, ports and features.
        """

    def identity(self, host: str) -> str:
        """Give the id by which the system itself refers to a server.

        Args:
            host: The server's host.

        Returns:
            The id, exactly as it appears in `StateReport.leader`.
        """

    def log_parser(self, host: str) -> LogParser:
        """Create a parser for one server's log.

        Args:
            host: The server's host.

        Returns:
            A new parser.
        """

    def lifecycle(self) -> Lifecycle:
        """Describe how servers are installed and started.

        Returns:
            The lifecycle.  Most plug-ins implement it in the same class, and return `self`.

        Raises:
            UsageError: The server's program is not available.
        """

    def clients(self) -> Clients | None:
        """Describe how clients write and read values.

        Returns:
            A factory for sessions.  With None there is no workload, and `durability` is not judged.
        """

    def unsupported_faults(self, host: str) -> Mapping[str, str]:
        """List the kinds of fault that do not apply to a server.  Storms avoid them, and schedules must not use them.

        Args:
            host: The server's host.

        Returns:
            The reason for each kind, such as `{"clock": "Go does not read the clock through the C library"}`.
        """


@runtime_checkable
class SupportsStatus(Protocol):
    """A `System` whose servers answer status requests.

    A log can drop a line, so the harness uses the status as a second witness.  If the two contradict each other, the
    verdict is unknown rather than invalid.
    """

    def status(self, host: str, connect: Connect, deadline_s: float) -> Iterable[StateReport]:
        """Query a server's state.  Any exception counts as no response.

        Args:
            host: The server's host.
            connect: Opens a connection to a port of that host.  The harness closes it.
            deadline_s: Maximum seconds to wait.

        Returns:
            One report for each group, or none if the response has no state.  Only `role`, `leader`, `epoch` and `group`
            are used.  A server that is not serving is `LOOKING`.
        """


@runtime_checkable
class Versioned(Protocol):
    """A `System` whose `version` setting selects a release.  `--system NAME@VERSION` and `bisect` use it."""

    def releases(self) -> Sequence[str]:
        """List the releases that can be run.

        Returns:
            Every version, oldest first.

        Raises:
            UsageError: The list is not available, for example without a network.
        """


@runtime_checkable
class SupportsValidation(Protocol):
    """`Settings` whose fields can contradict each other.  For the range of a single field, use `msgspec.Meta`."""

    def problems(self) -> Sequence[str]:
        """Check the fields together.

        Returns:
            One sentence for each problem, starting with the name of the key.  Empty if the settings are valid.
        """


EventLines = Sequence[Sequence[str]]
"""How an event appears in a log: a sequence of lines, each given as the substrings that it must contain.

Other lines may come between them, and the event happens at the last one.  They are not regular expressions, because the
hosts search for them.  `(("became leader", "term"),)` is one line that contains both texts.
"""


@runtime_checkable
class SupportsTriggers(Protocol):
    """A `System` whose logs show events that can trigger a fault (docs/schedules.md)."""

    def events(self) -> Mapping[str, EventLines]:
        """List the events.

        Returns:
            The lines of each event, by a name such as `elected`.
        """


@runtime_checkable
class SupportsPerHostTriggers(SupportsTriggers, Protocol):
    """A `System` whose servers log the same events in different words, as in a mixed ensemble."""

    def events_on(self, host: str) -> Mapping[str, EventLines]:
        """List the events of one server.

        Args:
            host: The server's host.

        Returns:
            The lines of each event, by name.
        """


# ---- for the harness -------------------------------------------------------------------------------------------------


def status_of(system: object, host: str, connect: Connect, deadline_s: float) -> Iterable[StateReport]:
    """Query a server's state, if its system supports that.

    Args:
        system: Any system.
        host: The server's host.
        connect: Opens a connection to a port of that host.
        deadline_s: Maximum seconds to wait.

    Returns:
        The result of `SupportsStatus.status`, or nothing.
    """
    return system.status(host, connect, deadline_s) if isinstance(system, SupportsStatus) else ()


def programs_of(system: System, host: str) -> Sequence[Program]:
    """List the programs that a server needs.

    Args:
        system: Any system.
        host: The server's host.

    Returns:
        The result of `SupportsPrograms.programs`.  Without that, the program of its command, unless it is one of the
        server's own files or something that every host has.
    """
    lifecycle = system.lifecycle()
    if isinstance(lifecycle, SupportsPrograms):
        return lifecycle.programs(host)
    command = lifecycle.command(host)
    name = command.argv[0] if command.argv else "sh"
    is_own_file = "/" in name and (not name.startswith("/") or name.endswith(tuple(lifecycle.files(host))))
    return () if is_own_file or name in ("sh", "python3") or "PATH" in command.env else (Program(name),)


def events_of(system: object, host: str | None = None) -> Mapping[str, EventLines]:
    """List the events that can trigger a fault, if the system has any.

    Args:
        system: Any system.
        host: The server's host.  Leave it out if you only need the names.

    Returns:
        The lines of each event, by name.
    """
    if host is not None and isinstance(system, SupportsPerHostTriggers):
        return system.events_on(host)
    return system.events() if isinstance(system, SupportsTriggers) else {}


_RENAMED_METHODS = {
    "follow": "log_parser",
    "life": "lifecycle",
    "cannot": "unsupported_faults",
    "configured": "read_configuration",
    "beside": "poller",
    "data": "data_dir",
    "remains": "inspection_dir",
    "disk": "state_files",
    "stored": "parse_state_files",
    "changed": "parse_changed_files",
}


def reject_old_methods(cls: type, *, parser: bool = False) -> None:
    """Reject a plug-in that uses the method names of 0.2.  It would otherwise lose capabilities silently.

    Args:
        cls: The class of a system, of its lifecycle, or of its log parser.
        parser: Whether it is the class of a log parser.

    Raises:
        UsageError: It has a method under an old name, and does not override the new one.
    """

    def depth(name: str) -> int:
        """How far up the class hierarchy a method is defined."""
        return next((level for level, base in enumerate(cls.__mro__) if name in vars(base)), len(cls.__mro__))

    renamed = {"read": "parse"} if parser else _RENAMED_METHODS
    problems = [
        f"{cls.__module__}:{cls.__qualname__}: {old}() was renamed to {new}() in Onethrone 0.3"
        for old, new in renamed.items()
        if callable(getattr(cls, old, None)) and depth(old) < depth(new)
    ]
    if problems:
        remedy = "Rename these methods. If one is only a helper of yours, start its name with an underscore."
        raise UsageError("\n".join(problems), remedy=remedy)
