"""The interface between the harness and a system under test.  Plug-ins import it as `onethrone.systems`.

The model.  A *plug-in* is a class that the harness instantiates for one ensemble: `System(settings, ensemble)`.  It
runs nothing itself.  It describes the system with two methods:

    profile()       a `Profile`: what the system promises, within which bounds, and how clients write to it
    server(host)    a `ServerSpec`: how the server on that host starts, and how to parse what it reports

Both return plain values, so systems compose.  A mixed ensemble takes each host's value from another system (`mixed`).
A lease takes it from the store or from a candidate (`lease.system`).  Attaching swaps its command (`attached`).

Three protocols are optional: `SupportsAttach`, `SupportsImport` and `Versioned`.  So is the class attribute
`OLDEST_RELEASES`, a tuple of `OldestRelease`.

The rules:

1.  To check a plan or generate a schedule, the harness creates the system before any host exists.  Its nodes then have
    no address and no directory.  Both methods must still work.
2.  The harness calls `server` often, so it must be cheap.  Give a function for a file that has to be fetched or built.
3.  Bounds are in seconds and come from the plug-in.  They go into the history's `run` op: checkers know no formula.
4.  A promise that the system does not claim is measured and shown, but does not affect the verdict.
5.  Nothing outside `harness/systems/` treats a system specially by its name.

Example: `tests/toys/claimant.py` is a complete plug-in in one file.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Annotated, Any, Literal, Protocol, runtime_checkable

import msgspec

from onethrone.checker import synonyms
from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE, ElectionKind
from onethrone.checker.replication import Replication
from onethrone.checker.schema import KnownLimit, LeaseTerms, LookupTimes, Members
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.systems import container_on_host
from onethrone.harness.systems.containers import Condition, Container, HealthCheck
from onethrone.harness.systems.members import Reconfiguration
from onethrone.harness.systems.oldest_releases import OldestRelease
from onethrone.harness.systems.reports import LogParser, ReportedError, StateReport, StoredState
from onethrone.harness.workloads.interface import Application, Clients, Connect

Port = Annotated[int, msgspec.Meta(gt=0, le=65_535)]
"""The type of a port number in `SystemSettings`.  A plan with a value outside 1 to 65535 is rejected."""


class SystemSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base class of a system's settings.  Every field needs a default.

    The fields are the keys of `[system.NAME]` in a plan.  A field whose name ends in `_s` is in seconds, and also
    accepts "10m".  For the range of a single field, use `msgspec.Meta`.
    """

    def problems(self) -> Sequence[str]:
        """Check the fields together.  Override this if they can contradict each other.

        Returns:
            One sentence for each problem, starting with the name of the key.  Empty if the settings are valid.
        """
        return ()


@dataclass(frozen=True)
class Node:
    """Where one server runs.

    Attributes:
        host: The name of its host, such as `n1`.  A host runs one server, so this also names the server.
        sid: Its server id in the history, counting from 1.
        address: The address at which its peers reach it.  Empty before hosts exist.  After a `new-address` fault, the
            host puts the new one in its place in the server's own command and files.
        directory: The absolute path of its working directory on the host.  Empty before hosts exist.
        name: Its DNS name, such as `n1.lab.internal`.  Empty on hosts that have no resolver of ours: only a lab's do.
    """

    host: str
    sid: int
    address: str = ""
    directory: str = ""
    name: str = ""

    @property
    def peer_name(self) -> str:
        """What peers should write before `:PORT`: the name if there is one, or else `peer_address`."""
        return self.name or self.peer_address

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
        owners: For each address that a `new-address` fault has given out so far, its host.  See `host_at`.
        spares: The hosts of `nodes` that are no members at the start.  Only a system with `ServerSpec.membership` gets
            any.  See `initial_nodes`.
        joined: For each host whose server joins or has joined during the run, the members once it has.  The harness
            fills it in before it asks for that server's `ServerSpec` again.
        changes_members: Whether the run may change the members.  Some systems need a setting for that.
        start_timeout_s: How long the user allows each server to start; 0 if the user has not said.
    """

    nodes: Mapping[str, Node]
    observers: Collection[str] = ()
    groups: Sequence[Sequence[str]] = ()
    weights: Mapping[str, int] = field(default_factory=dict)
    bug: str = ""
    found_names: dict[str, Sequence[str]] = field(default_factory=dict, compare=False, repr=False)
    is_store: bool = False
    owners: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    spares: Collection[str] = ()
    joined: dict[str, Members] = field(default_factory=dict, compare=False, repr=False)
    changes_members: bool = False
    start_timeout_s: float = 0.0

    @property
    def initial_nodes(self) -> dict[str, Node]:
        """The members at the start, by host: `nodes` without the spares."""
        return {host: node for host, node in self.nodes.items() if host not in self.spares}

    def members_for(self, host: str) -> dict[str, Node]:
        """List the members that belong in a server's configuration.

        Args:
            host: A host of the ensemble.

        Returns:
            By host, the members that its server joins, or else those at the start.  It is always one of them.
        """
        joined = self.joined.get(host)
        hosts = {host, *(joined.voters + joined.learners if joined else self.initial_nodes)}
        return {other: node for other, node in self.nodes.items() if other in hosts}

    def host_at(self, address: str) -> str | None:
        """Find the host of an address in a log.  Call it for each line, since hosts may move.

        Args:
            address: An IP address.

        Returns:
            The host that has it now, or else had it last.  None if it is not one of this ensemble's.
        """
        host = self.owners.get(address) or next((n.host for n in self.nodes.values() if n.address == address), None)
        return host if host in self.nodes else None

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
class GuaranteeSpec:
    """What a system claims about one promise.  A promise that a profile does not mention is claimed to hold always.

    The exceptions are opt-in promises such as `linearizable-reads`, which are judged only if the profile claims them.

    Attributes:
        guarantee: The name of the promise, such as `unique-leader` (docs/history.md).
        kind: `always` if it must always hold, `within` if it must hold within `deadline_s`, or `reported` if it is only
            measured and shown.
        deadline_s: The bound in seconds.  `convergence` and `stepping-down` need one even if they are only reported,
            because it sets the length of the recovery phases at the end of a run.
        formula: How the bound follows from the settings, for people to read.
        why: Why the promise is only reported.
    """

    guarantee: str
    kind: Literal["always", "within", "reported"] = "always"
    deadline_s: float = 0.0
    formula: str = ""
    why: str = ""

    def __post_init__(self) -> None:
        object.__setattr__(self, "guarantee", synonyms.canonical(self.guarantee))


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


RUN_S = 120.0
"""Default length of a run, in seconds."""
BOOT_DEADLINE_S = 15.0
"""Default bound, in seconds, on the time from a server's start to its first `StateReport`."""


UNCACHED = LookupTimes(cache_s=0, negative_cache_s=0)
"""The lookups of glibc and of Go's package `net`.  Neither remembers an answer."""


def longest_lookups(times: Iterable[LookupTimes]) -> LookupTimes:
    """Combine the lookup times of several systems.

    Args:
        times: Those of each system.

    Returns:
        The times that hold for all of them.
    """
    return LookupTimes(*map(max, zip(*map(msgspec.structs.astuple, times), strict=True)))


def run_length_s(guarantees: Iterable[GuaranteeSpec], detect_s: float) -> float:
    """Suggest a value for `Timing.run_s`, for a system whose bounds depend on its settings.

    Args:
        guarantees: The system's claims.  Each of a run's two recovery phases may take a third longer than their bounds.
        detect_s: See `Timing.detect_s`.  The faults get twelve times as long.

    Returns:
        Seconds, rounded up to half a minute, and at least `RUN_S`.
    """
    recovery_s = max((spec.deadline_s for spec in guarantees), default=0.0) * 4 / 3
    return max(RUN_S, 30.0 * math.ceil((2 * recovery_s + 12 * detect_s) / 30))


@dataclass(frozen=True, kw_only=True)
class Timing:
    """How long a system takes, in seconds.  The lengths of faults and of runs follow from this.

    Attributes:
        detect_s: Until the whole ensemble has noticed that its leader is gone.  Faults that are meant to force an
            election last longer than this.
        detection_s: The shortest silence that can trip the failure detector.  Defaults to half of `detect_s`, since
            Raft draws its timeouts between one and two times a setting.
        typical_boot_s: How long a server typically takes to start, if that is long.  A time limit has to leave room
            for that after a burst.
        boot_deadline_s: The maximum from a server's start to its first `StateReport`, even on a busy host with no peer
            in reach.  A run in which a server takes longer is not valid.
        availability_s: How long a healthy majority may refuse writes by design, if that can exceed the bound of
            `convergence`.
        restart_s: From a cold start of all servers until clients can write.  A test's rolling restart leaves
            time for that.
        run_s: The length of a run that has no time limit.  Slow elections need longer runs: see `run_length_s`.
        lookups: How long its servers wait for a silent resolver, and remember answers.  After a wrong name, bounds
            grow by that.  The default suits any common runtime.  glibc and Go remember nothing.
        snapshot_writes: How many writes a follower must miss before it needs its leader's snapshot, at these settings.
            0 if that is unknown.
    """

    detect_s: float
    detection_s: float | None = None
    typical_boot_s: float = 0.0
    boot_deadline_s: float = BOOT_DEADLINE_S
    restart_s: float = 0.0
    run_s: float = RUN_S
    lookups: LookupTimes = field(default_factory=LookupTimes)
    snapshot_writes: int = 0
    availability_s: float = 0.0

    @property
    def silence_s(self) -> float:
        """`detection_s`, or its default."""
        return self.detection_s or self.detect_s / 2


@synonyms.with_terms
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
        must_recover: Whether it should have a leader in full recovery even if it does not claim `convergence`.  A run
            is otherwise unknown.
        strict_epochs: Whether it claims that a leader that has stepped down never resumes its epoch, as ZooKeeper does.
        durable_epochs: Whether a leader stores its role, and so may resume its epoch after a restart.
        survives_power_cut: Whether it claims to keep its promises when its servers lose all that they have not synced.
            Seeds then draw `power-cut` without being asked.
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
    must_recover: bool = False
    strict_epochs: bool = False
    durable_epochs: bool = False
    survives_power_cut: bool = False
    protocol: str = ""
    bugs: Collection[str] = ()
    simulated: bool = False


@dataclass(frozen=True)
class ClientSpec:
    """How clients write and read values.  The promises `durability` and `linearizable-reads` rest on that.

    Attributes:
        sessions: Opens a session with a server.
        read_mode: What the system calls the way in which they read, such as "serializable".  Reports show it.
        leader_reads: Whether followers may refuse `read_all` with `OperationFailed`.  If they all do, the leader's
            final read is enough for `durability`.
        committed_reads: Whether a read returns only committed values, stale or not.  A value that a client has read
            then has to last, as an acknowledged one does.  Otherwise its loss only breaks `linearizable-reads`.
        lightweight: Whether an operation costs the machine little, as one request on an open connection does.  By
            default such clients write 20 times a second, and read 15 times on each server.  Others do 10 operations.
        application: One more client, which finds the primary as an application would.
        without: The hosts whose servers hold no data, such as arbiters.  They get no clients.
    """

    sessions: Clients
    _: KW_ONLY
    read_mode: str = ""
    leader_reads: bool = False
    committed_reads: bool = False
    lightweight: bool = False
    application: Application | None = None
    without: Collection[str] = ()


@dataclass(frozen=True, kw_only=True)
class CandidateTraits:
    """What the candidates for a lease have in common.

    Attributes:
        first_work_s: Maximum seconds from the start of the candidates to the first act.
        prints_act_lines: Whether they print the word ACT.  If not, a pattern or a probe finds their acts.
        libraries: The candidates' programs and packages, each with its release or "".
        usual_hosts: The number of hosts for the store and the candidates, if the user names none.
    """

    first_work_s: float = 0.0
    prints_act_lines: bool = True
    libraries: Mapping[str, str] = field(default_factory=dict)
    usual_hosts: int = 0


@dataclass(frozen=True)
class Profile:
    """What a system promises, and what else holds for all its servers.  It depends on the ensemble and the settings.

    Attributes:
        name: One word.  Runs are named after it.
        guarantees: The promises that have a bound or that the system does not make, and `linearizable-reads` if it
            does.
        timing: How long it takes to notice a failure, and to start.
        title: The name that reports show, such as "Apache ZooKeeper".  Defaults to `name`.
        words: Its own words, which reports use: `RAFT`, or for example `Vocabulary.of(leader="primary")`.
        features: What is unusual about its elections.
        known_limits: The gray faults under which it is known to lose its leader, or to stop serving.
        settings: Settings to record in the `run` op.
        ports: Before a run, the harness checks that they are free on every host, and that peers can reach them.
        clients: How to write and read values.  With None there is no workload, and `durability` is not judged.
        client_port: The port to which endpoints lead.  Default: the first TCP port of `ports` that peers do not use.
        complete_reports: Whether a server reports every change of its state.  Logs and polls do not, so their silence
            is not evidence.
        binding_reports: Whether a server has stored or sent each vote and `accepted_epoch` that is reported.  If a line
            may precede both, a restarted server is held only to what another server witnessed.
        reports_from: What the user should check when reports are missing or contradicted, as a noun phrase such as
            "the level of the log".
        systems: What runs on each host, if that differs: the title of its system, or its Compose service.
        fixed_hosts: The number of hosts that it needs, if no other number will do.
        provisional: Whether the members and the claims are a guess, which a first boot will replace.
        assumptions: What was assumed about the system, one sentence each.  A run shows them first.
        lease: The lease for which `candidates` compete.  None if the servers elect a leader among themselves.
        replication: How a primary is replaced, if a store or Sentinels decide that.  None if the servers vote.
        limits: With `replication`, what its claims tolerate: `lost_writes`, `lost_writes_s` and `two_primaries_s`.
        candidates: By the host of each candidate, the hosts of the store whose addresses it has.
        candidate_traits: What else the harness has to know about them.
        services: What runs beside the servers, such as a proxy or a set-up job (`service`).  Each gets one more host
            than the plan names.  It is in no `Ensemble`, and no promise covers it.  A fault hits it by its name,
            or as one of the deciders.
    """

    name: str
    guarantees: Sequence[GuaranteeSpec]
    timing: Timing
    _: KW_ONLY
    title: str = ""
    words: Vocabulary = field(default_factory=Vocabulary.of)
    features: Features = field(default_factory=Features)
    known_limits: Sequence[KnownLimit] = ()
    settings: Mapping[str, Any] = field(default_factory=dict)
    ports: Sequence[ServerPort] = ()
    clients: ClientSpec | None = None
    client_port: int | None = None
    complete_reports: bool = False
    binding_reports: bool = True
    reports_from: str = ""
    systems: Mapping[str, str] = field(default_factory=dict)
    fixed_hosts: int = 0
    provisional: bool = False
    assumptions: Sequence[str] = ()
    lease: LeaseTerms | None = None
    replication: Replication | None = None
    limits: Mapping[str, float] = field(default_factory=dict)
    candidates: Mapping[str, Sequence[str]] = field(default_factory=dict)
    candidate_traits: CandidateTraits = field(default_factory=CandidateTraits)
    services: Sequence[ServerSpec] = ()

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


@dataclass(frozen=True, kw_only=True)
class DesignedExit:
    """An exit that is the system's design, such as that of a leader which has lost its quorum.

    The server is started again after a second, as a supervisor would do.  The exit does not break `no-crash` if one of
    the `faults` is active on any host, or ended less than `Timing.boot_deadline_s` ago.

    Attributes:
        faults: The kinds of fault that permit it, such as `("partition", "pause")`.
        status: Its exit status.  For a signal, 128 plus its number.
        line: A text in one of the last lines of `Command.output`.  If you also give `status`, both must match.

    Raises:
        ValueError: It has neither a status nor a line, or names no fault or an unknown one.
    """

    faults: Sequence[str]
    status: int | None = None
    line: str = ""

    def __post_init__(self) -> None:
        from onethrone.nemesis.faults import (
            FAULT_TYPES,  # here, because a plug-in with kinds of its own imports this module
        )

        if self.status is None and not self.line.strip():
            raise ValueError("an exit by design needs a status or a line, or it would excuse every crash")
        if self.status is not None and not 0 <= self.status <= 255:
            raise ValueError(f"an exit by design needs a status from 0 to 255, not {self.status}")
        if isinstance(self.faults, str) or not self.faults:
            raise ValueError('an exit by design needs the faults that permit it, as in ["partition"]')
        for fault_type in self.faults:
            if fault_type not in FAULT_TYPES:
                raise ValueError(
                    f"an exit by design names {fault_type!r}, which is no kind of fault; see `onethrone list`"
                )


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
        takes_wrappers: The program is a supervisor.  It gets `ServerSpec.wrappers` as more arguments, and starts the
            real server through them, as the server's user.
        exits: The exits that are the system's design.  Any other that no fault explains breaks `no-crash`.
    """

    argv: tuple[str, ...]
    cwd: str
    output: str
    env: dict[str, str] = field(default_factory=dict)
    clck: tuple[str, int] | None = None
    restart_s: float | None = None
    reader: tuple[str, ...] = ()
    clock: Literal["monotonic", "wall"] = "monotonic"
    takes_wrappers: bool = False
    exits: Sequence[DesignedExit] = ()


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
        image: The reference of its image, or the absolute path of an archive of one.
        version: The release to fetch.  Empty for the one that is newest when it is first fetched.
        user: The user that runs it.
        is_data: Whether it only has to be on the hosts, like the source of a volume.  It is on no search path.
        build: The command that makes its image, to suggest if that cannot be found.
    """

    name: str
    conda: str = ""
    pypi: str = ""
    upload: str = ""
    debian: str = ""
    version: str = ""
    user: str = "root"
    image: str = ""
    is_data: bool = False
    build: str = ""

    @property
    def is_fetched(self) -> bool:
        """Whether the harness puts it on the hosts."""
        return bool(self.conda or self.pypi or self.upload or self.image)


@dataclass(frozen=True)
class StateFiles:
    """The files in which a server stores its epochs and votes.

    Whenever the server's process exits, the host's injector reads them before it starts another one.  So the process
    that `Command` starts must be the one that writes them.  The `stored` promise compares them with what the server had
    reported: Raft requires term and vote on disk before a server responds (Ongaro and Ousterhout 2014, figure 2).

    Attributes:
        paths: Relative to `Node.directory`.  `*` matches any name, as in `js/*/tav.idx`.
        parse: Takes the content of each file that exists, by path.  Returns the state on disk, one for each group.
        parse_changed: The same for files that the running server has just written, to catch a vote that is briefly
            lost.  It must leave out what may be a write in progress.  Of two writes within about a millisecond, only
            the second is seen.  Only the `votes` promise uses the result.
    """

    paths: Sequence[str]
    parse: Callable[[Mapping[str, bytes]], Iterable[StoredState]]
    parse_changed: Callable[[Mapping[str, bytes]], Iterable[StoredState]] | None = None


@dataclass(frozen=True)
class Inspection:
    """A search for damage in the servers' files, after all servers have stopped.

    Servers that name the same directory are inspected together, by the function of the first.

    Attributes:
        directory: The directory to fetch, relative to `Node.directory`.
        find_errors: Takes the local copy of each server's directory, by host.  Returns each error with the host that
            it belongs to.  Hosts are not trusted, so limit what you read.
    """

    directory: str
    find_errors: Callable[[Mapping[str, Path]], Iterable[tuple[str, ReportedError]]]


@dataclass(frozen=True)
class Heartbeat:
    """How the controller sees that a candidate for a lease still acts.  The candidate's log has only some of its acts.

    Attributes:
        path: A file that grows by a line several times a second while it acts, relative to `Node.directory`.
        flush_path: A file that the controller creates there.  The host then logs the latest act, and removes the file.
    """

    path: str
    flush_path: str


EventLines = Sequence[Sequence[str]]
"""How an event appears in a log: a sequence of lines, each given as the substrings that it must contain.

Other lines may come between them, and the event happens at the last one.  They are not regular expressions, because the
hosts search for them.  `(("became leader", "term"),)` is one line that contains both texts.
"""


@dataclass(frozen=True, kw_only=True)
class Startup:
    """When a server or a service starts.  The fields mean what they do in a Compose file.

    Attributes:
        name: What `depends_on` calls it.  Default: its host.
        depends_on: By name, what must be true of other servers and services before its first start.  A restart waits
            for nothing.
        healthcheck: A command that runs on its host for as long as it does.  Default: the check of its container.
        restart: Whether it is started again when it exits by itself: `no`, `always`, `unless-stopped`, `on-failure`, or
            `on-failure:COUNT`.  Once the cluster has formed, a server's exit still breaks `no-crash`.
    """

    name: str = ""
    depends_on: Mapping[str, Condition] = field(default_factory=dict)
    healthcheck: HealthCheck | None = None
    restart: str = "no"


@dataclass(frozen=True, kw_only=True)
class ServerSpec:
    """How the server on one host runs.  Paths are relative to `Node.directory`, and commands run on that host.

    Attributes:
        identity: The system's own id for the server, exactly as it appears in `StateReport.leader`.
        command: How to start it.  The same command restarts it after a fault.
        parser: Creates a parser for its log, such as `ThingLog` or `partial(ThingLog, host)`.
        files: The files to install before it first starts: by path, the content, or a function that returns the
            content or raises `UsageError`.  ELF programs are made executable.
        programs: What it and its other commands need.  Before a run, the harness fetches these and checks them on the
            host.  Fetched programs come first on `PATH` and `PYTHONPATH`, and `programs/NAME` is a link to each.  The
            history records their versions and hashes.  Default: the program of `command`.
        wrappers: Commands that set something up and then `exec` their remaining arguments, outermost first, such as
            `("prlimit", "--nofile=256", "--")`.  The server starts through them.
        logs: The files to copy into the run's folder when the run finishes.
        data_dir: The directory in which it stores everything.  Faults of disks and data need this.
        generated_files: Configuration files that its command creates, and that may have `Node.address`.
        own_logs: The files that the server logs to, and from which its log is fed.  No fault changes them.
        hostname: The DNS name by which its peers know it, usually `Node.name`.  Empty if they use `Node.address`.
        client_port: Its port for clients, if that is not `Profile.client_port`.
        user: The user that runs it and the commands that poll it, if not root.  `isolate-clients` spares that user.
        unsupported_faults: The kinds of fault that do not apply, each with its reason.  Storms avoid them, and
            schedules must not use them.
        events: The events that can trigger a fault, by a name such as `elected`.  All servers need the same names.
            `snapshot` means that the server installs its leader's snapshot.  It also becomes an op of that name.
        init: For servers that elect no leader until commands have made a cluster of them.  Takes the seconds for which
            a command may wait or retry, and returns the commands.  They run once, as root, as soon as the servers have
            been started.  The hosts take turns: each runs its first command, then each runs its second, and so on.  A
            command's standard input is the output of the one before it, so a token can travel from host to host.  If a
            command fails, the run ends with its standard error as the reason.
        prepare: A command that creates what faults need, such as tables or streams.  Only the first host runs it, as
            soon as all servers follow one leader.  With `Features.groups_prepared` it runs as soon as all servers have
            started, and must wait until they are ready.
        step_down: A command that asks the server to step down, for the fault of that name.  It must print the server's
            response, and exit with 0 if the server received the request, whether it leads or not.
        membership: How to list and change the members through this server.  With None, they never change.
        before_join: A command that runs as root before a server that joins is started, and after `data_dir` was
            emptied.  Its standard input is the last output of `init`.
        status: Queries the server's state, as a second witness beside its log.  If the two contradict each other, the
            verdict is unknown rather than invalid.  Takes a function that connects to a port of the host, and a
            deadline in seconds.  Returns one report for each group, of which only `role`, `leader`, `epoch` and `group`
            are used.  A server that is not serving is `LOOKING`.  Any exception counts as no response.
        state_files: Where it stores its epochs and votes.
        inspection: How to search its files for damage after the run.
        unwrap: For a log that wraps the server's own text, as in JSON: returns that text of a line, or "" if there is
            none.  The harness quotes it when nothing in a log could be parsed.
        heartbeat: For a candidate for a lease, how it shows that it still acts.
        poller: For an attached server whose log does not show its state, the program that runs beside it and polls it.
        check_log: A command that prints in one line why the server's log is incomplete, such as a missing file, or
            nothing.  It runs when a start has failed, and at the end of a run.
        shell_commands: For a server that a file describes, its commands by their keys.  `--dry-run` shows them.
        container: The container in which the server runs, if it does.  Its image and its volumes' sources join
            `programs`.  Leave `Command.argv` empty to run the container's own entrypoint and command; anything else
            replaces both.  `Command.env` is added to its variables, and `Command.cwd` must be `Node.directory`.  A
            supervisor (`Command.takes_wrappers`) stays on the host, and starts the container itself.  All other
            commands run on the host, too, and reach into the container with `containers.exec_command`.  With
            `data_dir="container/data"`, faults hit its volumes and its writable layer.
        aliases: More DNS names of its host, such as those of a Compose service.  Several hosts may share one.
        startup: What it waits for, and what restarts it.
        version_checks: The oldest releases whose `command` has to run on its host, because we do not know which
            version its program has.  An older one is refused before any server starts.
    """

    identity: str
    command: Command
    parser: Callable[[], LogParser]
    files: Mapping[str, bytes | Callable[[], bytes]] = field(default_factory=dict)
    programs: Sequence[Program] | None = None
    wrappers: Sequence[Sequence[str]] = ()
    logs: Sequence[str] = ()
    data_dir: str = ""
    generated_files: Sequence[str] = ()
    own_logs: Sequence[str] = ()
    hostname: str = ""
    client_port: int = 0
    user: str = ""
    unsupported_faults: Mapping[str, str] = field(default_factory=dict)
    events: Mapping[str, EventLines] = field(default_factory=dict)
    init: Callable[[float], Sequence[Sequence[str]]] | None = None
    prepare: Sequence[str] = ()
    step_down: Sequence[str] = ()
    membership: Reconfiguration | None = None
    before_join: Sequence[str] = ()
    status: Callable[[Connect, float], Iterable[StateReport]] | None = None
    state_files: StateFiles | None = None
    inspection: Inspection | None = None
    unwrap: Callable[[str], str] = str
    heartbeat: Heartbeat | None = None
    poller: ServerSpec | None = None
    shell_commands: Mapping[str, str] = field(default_factory=dict)
    check_log: Sequence[str] = ()
    container: Container | None = None
    aliases: Sequence[str] = ()
    startup: Startup = field(default_factory=Startup)
    version_checks: Sequence[OldestRelease] = ()

    @property
    def argv(self) -> list[str]:
        """What the host executes: the wrappers and then the command, or the reverse if the command takes them."""
        wrappers = [word for wrapper in self.wrappers for word in wrapper]
        if self.command.takes_wrappers:
            return [*self.command.argv, *wrappers]
        launcher = container_on_host.launcher(self.command.cwd, "run") if self.container else []
        return [*wrappers, *launcher, *self.command.argv]

    @property
    def needed_programs(self) -> Sequence[Program]:
        """`programs`, or else the program of `command`, unless that is one of `files` or every host has it."""
        if container := self.container:
            own = [Program(container.name, image=container.image, build=container.build)]
            own += [Program(name, upload=source, is_data=True) for name, source in container.uploads().items()]
            return list({program.name: program for program in [*own, *(self.programs or ())]}.values())
        if self.programs is not None:
            return self.programs
        name = self.command.argv[0] if self.command.argv else "sh"
        is_installed = "/" in name and (not name.startswith("/") or name.endswith(tuple(self.files)))
        return () if is_installed or name in ("sh", "python3") or "PATH" in self.command.env else (Program(name),)

    def read_files(self) -> dict[str, bytes]:
        """Fetch or build what `files` names.

        Returns:
            The content of each file, by path.

        Raises:
            UsageError: A file is not available, such as the program of a release.
        """
        files = {**self.files, **(self.container.files(self.command.env) if self.container else {})}
        return {path: content() if callable(content) else content for path, content in files.items()}


# ---- the system ------------------------------------------------------------------------------------------------------


class System(Protocol):
    """A system under test, for one ensemble.  Your plug-in implements this, and does not need to inherit from it.

    Attributes:
        Settings: A subclass of `SystemSettings`, or that class itself if the system has no settings.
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
        """Describe the system as a whole.

        Returns:
            Its claims, timing, ports and clients.
        """

    def server(self, host: str) -> ServerSpec:
        """Describe one server.

        Args:
            host: A host of the ensemble.

        Returns:
            How the server there runs.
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
