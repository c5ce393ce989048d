"""The interface between the harness and a system under test. Plug-ins import it as `onethrone.systems`.

A *plug-in* is a class that the harness instantiates for one cluster: `System(settings, ensemble)`. It runs nothing
itself, but describes the system with two methods:

    profile()       a `Profile`: the system's guarantees and deadlines, and how clients write to it
    server(host)    a `ServerSpec`: how to start the server on that host, and how to parse what it reports

Both return plain values, so systems can be combined. A mixed cluster takes each host's spec from a different system
(`mixed`), and plug-ins wrap a system to replace its commands or to add hosts.

The protocols `SupportsImport` and `Versioned` are optional, and plug-ins define more, such as `SupportsAttach`. The
class attribute `OLDEST_RELEASES`, a tuple of `OldestRelease`, is optional too.

The contract:

1.  To check a plan or generate a schedule, the harness creates the system before any host exists. Its nodes then have
    no address and no directory, and both methods must still work.
2.  The harness calls `server` often, so it must be cheap. Give a function for a file that has to be fetched or built.
3.  Deadlines are in seconds and come from the plug-in. They go into the history's `run` op, so the checker needs no
    system-specific formulas.
4.  A guarantee that is not enforced is measured and shown, but does not affect the verdict.
5.  Nothing outside `harness/systems/` treats a system specially by its name.

Example: `tests/toys/claimant.py` is a complete plug-in in one file.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal, Protocol, runtime_checkable

import msgspec

from onethrone.checker.model.election_kinds import AMONG_SERVERS, ElectionKind
from onethrone.checker.model.replication import Replication
from onethrone.checker.model.schema import KnownLimit, LookupTimes, Members
from onethrone.checker.text import synonyms
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.extension import NO_PARTS, Parts
from onethrone.harness.systems.members import Reconfiguration
from onethrone.harness.systems.oldest_releases import OldestRelease
from onethrone.harness.systems.packages.program import Program as Program  # noqa: PLC0414 - part of this interface
from onethrone.harness.systems.reports import LogParser, ReportedError, StateReport, StoredState
from onethrone.harness.systems.sandbox import HealthCheck, Sandbox
from onethrone.harness.workloads.interface import Clients, Connect, RoutedClient

Port = Annotated[int, msgspec.Meta(gt=0, le=65_535)]
"""The type for a port number in `SystemSettings`. A plan with a value outside 1 to 65535 is rejected."""


class SystemSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base class for a system's settings. Every field needs a default.

    The fields are the keys of the `[system.NAME]` table in a plan. A field whose name ends in `_s` is in seconds, and
    also accepts a duration such as "10m". To limit the range of a single field, use `msgspec.Meta`.
    """

    OWN_NAMES: ClassVar[Mapping[str, str]] = {}
    """Maps the system's own name for a setting to its field, so that users can give either. The name "*" stands for
    every other key that has a dot. Its field is a string, which gets the line KEY=VALUE for each of them.
    An option with one of these names is moved out of `flags` and `config` into its field.
    """

    def problems(self) -> Sequence[str]:
        """Validates the settings as a whole. Override this if fields can contradict each other.

        Returns:
            One sentence for each problem, starting with the name of the key.  Empty if the settings are valid.
        """
        return ()


@dataclass(frozen=True)
class Node:
    """The location of one server.

    Attributes:
        host: The name of its host, such as `n1`. Each host runs one server, so this is also the server's name.
        sid: Its server ID in the history, starting at 1.
        address: The IP address that its peers connect to. Empty until the hosts exist. After a `new-address` fault, the
            host substitutes the new address in the server's command and files.
        directory: The absolute path of its working directory on the host. Empty until the hosts exist.
        name: Its DNS name, such as `n1.lab.internal`. Only lab hosts have one; on other hosts it is empty.
    """

    host: str
    sid: int
    address: str = ""
    directory: str = ""
    name: str = ""

    @property
    def peer_name(self) -> str:
        """The host part of `HOST:PORT` for peers: the DNS name if there is one, and `peer_address` otherwise."""
        return self.name or self.peer_address

    @property
    def peer_address(self) -> str:
        """The address for use in `HOST:PORT`, with IPv6 in brackets. Until the hosts exist, the host's name."""
        return f"[{self.address}]" if ":" in self.address else self.address or self.host

    @property
    def client_address(self) -> str:
        """The loopback address for clients. Servers that share a machine each have a different one."""
        return self.address if self.address.startswith("127.") else "127.0.0.1"


@dataclass(frozen=True)
class Ensemble:
    """The servers of one run.

    Attributes:
        nodes: The servers by host, ordered by server ID.
        observers: The hosts of the non-voting servers.
        groups: With hierarchical quorums, the hosts in each group of voters.
        weights: With hierarchical quorums, the weight of each host whose weight is not 1.
        bug: The name of a planted bug, which is used to test Onethrone itself. Empty for a server without one.
        found_names: The names that servers have reported for themselves at run time, by host. Log parsers fill it in.
        is_under_test: False if the cluster only serves the programs under test, for example as their lock service. It
            may then have a single server, and should not limit what its clients ask for.
        owners: Maps each address that a `new-address` fault has assigned so far to its host. See `host_at`.
        spares: The hosts in `nodes` that are not members when the run starts. Only a system with
            `ServerSpec.membership` gets spare hosts. See `initial_nodes`.
        joined: For each host whose server joins during the run, the membership after it has joined. The harness fills
            this in before it requests that server's `ServerSpec` again.
        changes_members: Whether the run may make membership changes. Some systems need a setting to allow them.
        has_remote_clients: Whether the user's programs connect from other hosts. If so, the servers must also
            accept client connections on `Node.address`.
        start_timeout_s: The start timeout that the user has set for each server, or 0 if there is none.
    """

    nodes: Mapping[str, Node]
    observers: Collection[str] = ()
    groups: Sequence[Sequence[str]] = ()
    weights: Mapping[str, int] = field(default_factory=dict)
    bug: str = ""
    found_names: dict[str, Sequence[str]] = field(default_factory=dict, compare=False, repr=False)
    is_under_test: bool = True
    owners: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    spares: Collection[str] = ()
    joined: dict[str, Members] = field(default_factory=dict, compare=False, repr=False)
    changes_members: bool = False
    start_timeout_s: float = 0.0
    has_remote_clients: bool = False

    @property
    def initial_nodes(self) -> dict[str, Node]:
        """The members at the start of the run, by host: `nodes` without the spares."""
        return {host: node for host, node in self.nodes.items() if host not in self.spares}

    def members_for(self, host: str) -> dict[str, Node]:
        """Lists the members that belong in a server's configuration.

        Args:
            host: A host of the cluster.

        Returns:
            The nodes by host, always including `host`. For a server that joins later, this is the membership after it
            has joined. For any other server, it is the initial membership.
        """
        joined = self.joined.get(host)
        members = joined.voters + joined.learners if joined else self.initial_nodes
        hosts = {host, *members}
        return {other: node for other, node in self.nodes.items() if other in hosts}

    def host_at(self, address: str) -> str | None:
        """Finds the host for an IP address in a log. Do not cache the result, because addresses can change.

        Args:
            address: An IP address.

        Returns:
            The host that has the address now, or that had it last. None if the address is not in this cluster.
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


# ---- what a system guarantees ----------------------------------------------------------------------------------------


@dataclass(frozen=True)
class GuaranteeSpec:
    """Declares how one guarantee applies to a system.

    A guarantee that the profile does not mention is enforced at all times. The exceptions are opt-in guarantees such as
    `linearizable-reads`, which are enforced only if the profile lists them.

    Attributes:
        guarantee: The name of the guarantee, such as `unique-leader` (see checker/rules.md).
        kind: `always` if it must always hold, `within` if it must hold within `deadline_s`, or `reported` if it is
            measured and shown but not enforced.
        deadline_s: The deadline in seconds. `convergence` and `stepping-down` need one even if they are not enforced,
            because it determines the length of the recovery phases at the end of a run.
        formula: A human-readable explanation of how the deadline is derived from the settings.
        why: The reason why the guarantee is not enforced.
    """

    guarantee: str
    kind: Literal["always", "within", "reported"] = "always"
    deadline_s: float = 0.0
    formula: str = ""
    why: str = ""

    def __post_init__(self) -> None:
        """Replaces a synonym in `guarantee` with the guarantee's canonical name."""
        object.__setattr__(self, "guarantee", synonyms.canonical(self.guarantee))


@dataclass(frozen=True)
class ServerPort:
    """A port that every server listens on.

    Attributes:
        number: The port number.
        protocol: `tcp` or `udp`.
        peers: True if other servers connect to the port. False if only clients do; their connections go through SSH.
    """

    number: int
    protocol: Literal["tcp", "udp"] = "tcp"
    peers: bool = True


RUN_S = 120.0
"""Default length of a run, in seconds."""
BOOT_DEADLINE_S = 15.0
"""The default boot deadline: seconds from a server's start to its first `StateReport`."""


UNCACHED = LookupTimes(cache_s=0, negative_cache_s=0)
"""The DNS behavior of glibc and of Go's `net` package, neither of which caches answers."""


def longest_lookups(times: Iterable[LookupTimes]) -> LookupTimes:
    """Combines the DNS lookup times of several systems by taking the longest value of each field.

    Args:
        times: The lookup times of each system.

    Returns:
        The times that hold for all of them.
    """
    return LookupTimes(*map(max, zip(*map(msgspec.structs.astuple, times), strict=True)))


def run_length_s(guarantees: Iterable[GuaranteeSpec], detect_s: float) -> float:
    """Suggests a value for `Timing.run_s`, for a system whose deadlines depend on its settings.

    Args:
        guarantees: The system's guarantees. Each of the two recovery phases gets 4/3 of the longest deadline.
        detect_s: See `Timing.detect_s`. The fault phase gets twelve times this long.

    Returns:
        The run length in seconds, rounded up to a multiple of 30, and at least `RUN_S`.
    """
    recovery_s = max((spec.deadline_s for spec in guarantees), default=0.0) * 4 / 3
    return max(RUN_S, 30.0 * math.ceil((2 * recovery_s + 12 * detect_s) / 30))


@dataclass(frozen=True, kw_only=True)
class Timing:
    """A system's timing, in seconds. The durations of faults and of runs are derived from it.

    Attributes:
        detect_s: The time until all servers have detected that the leader has failed. Faults that are meant to force an
            election last longer than this.
        detection_s: The shortest loss of contact that can trip the failure detector. The default is half of `detect_s`,
            because Raft randomizes its election timeout between one and two times the configured value.
        typical_boot_s: How long a server typically takes to start, if that is long. A run's time limit must leave room
            for it after a burst.
        boot_deadline_s: The maximum time from a server's start to its first `StateReport`, even on a busy host that
            cannot reach any peer. A run in which a server takes longer does not pass.
        availability_s: How long a healthy majority may refuse writes by design, if that can be longer than the failover
            deadline.
        restart_s: The time from a cold start of all servers until clients can write. A rolling restart in a test allows
            this much time.
        run_s: The length of a run without a time limit. Slow elections need longer runs; see `run_length_s`.
        lookups: The servers' DNS timeout, and how long they cache DNS answers. Deadlines are extended by these times
            after a DNS fault. The default fits any common runtime. glibc and Go do not cache answers.
        snapshot_writes: How many writes a follower must miss, with these settings, before it needs a snapshot from the
            leader. 0 if unknown.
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
        """The shortest loss of contact that can trip the failure detector: `detection_s`, or half of `detect_s`."""
        return self.detection_s or self.detect_s / 2


@synonyms.with_terms
@dataclass(frozen=True, kw_only=True)
class Features:
    """How a system differs from the standard case, in which a majority of equal voters elects a single leader.

    Attributes:
        observers: Whether the system supports non-voting members.
        groups: Whether the system supports hierarchical quorums.
        many_leaders: Whether the system has many groups, each with its own leader. The log parser must announce each
            group with `GroupCreated`.
        groups_prepared: Whether there is no group, and therefore no leader, until `ServerSpec.prepare` has created one.
        one_group: With many leaders, the settings that make all clients use a single group, such as `{"streams": 1}`.
            `onethrone failover` applies them, because it needs a fault to affect every write.
        must_recover: Whether the cluster must have a leader in the full recovery phase even if `convergence` is not
            enforced. If it has none, the run is inconclusive.
        strict_epochs: Whether a leader that has stepped down never resumes the same epoch, as in ZooKeeper.
        durable_epochs: Whether a leader persists its role, so that it may resume its epoch after a restart.
        survives_power_cut: Whether the guarantees still hold when servers lose all unsynced data. If so, random
            schedules include `power-cut` by default.
        automatic_handover: Whether the system moves its leader on purpose, because of priorities or balancing. Without
            this, a handover that nobody requested is the warning `unprovoked-failover`.
        step_down_loses_writes: Whether a requested failover loses writes by design. If so, random schedules leave out
            `step-down` by default.
        protocol: The name of the wire protocol. Systems with the same protocol, ports and settings can run in the same
            cluster. Empty if the system cannot be mixed with others.
        bugs: The names of the bugs that can be planted.
        simulated: Whether the simulator can run this system's protocol core.
        forgets_names: Whether a server's name does not resolve while the server is down, as in Docker.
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
    automatic_handover: bool = False
    step_down_loses_writes: bool = False
    protocol: str = ""
    bugs: Collection[str] = ()
    simulated: bool = False
    forgets_names: bool = False


@dataclass(frozen=True)
class ClientSpec:
    """How clients write and read values. The guarantees `durability` and `linearizable-reads` need clients.

    Attributes:
        sessions: Opens a session with a server.
        read_mode: The system's own name for the consistency level of the reads, such as "serializable". Reports show
            it.
        leader_reads: Whether followers may reject `read_all` with `OperationFailed`. If they all do, the leader's final
            read is enough to check `durability`.
        committed_reads: Whether reads return only committed (though possibly stale) values. If so, every value that was
            read must be as durable as an acknowledged write. If not, losing it only violates `linearizable-reads`.
        lightweight: Whether the system can take the full default rate: 20 writes a second, and up to 15 reads a second
            on each server. With False, the default is 10 operations a second.
        routed: An extra client that finds the primary the way an application would.
        without: The hosts that get no clients, in addition to the witnesses in `Profile.roles`.
    """

    sessions: Clients
    _: KW_ONLY
    read_mode: str = ""
    leader_reads: bool = False
    committed_reads: bool = False
    lightweight: bool = True
    routed: RoutedClient | None = None
    without: Collection[str] = ()


@dataclass(frozen=True, kw_only=True)
class MemberRoles:
    """The members that are not ordinary voters with up-to-date data, by host.

    Attributes:
        witnesses: They vote but store no data, like MongoDB's arbiters. They get no clients and no final read.
        learners: They store data but do not vote. They count in addition to `Ensemble.observers`.
        delays_s: For each delayed replica, how many seconds it waits before it applies a write.
    """

    witnesses: Sequence[str] = ()
    learners: Sequence[str] = ()
    delays_s: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Profile:
    """Describes a system as a whole, including its guarantees. It may depend on the cluster and the settings.

    Attributes:
        name: A single word. Runs are named after it.
        guarantees: The guarantees that differ from the default: those with a deadline, those that are not enforced, and
            opt-in guarantees such as `linearizable-reads`.
        timing: How long the system takes to detect a failure and to start.
        title: The display name in reports, such as "Apache ZooKeeper". Defaults to `name`.
        words: The system's own terminology for reports: `RAFT`, or for example `Vocabulary.of(leader="primary")`.
        features: What is unusual about the system's elections.
        roles: The witnesses, learners and delayed replicas among the members.
        known_limits: The gray failures under which the system is known to lose its leader or to stop serving.
        settings: Settings to record in the `run` op.
        ports: The servers' ports. Before a run, the harness checks that they are free on every host, and that peers can
            reach them.
        clients: How to write and read values. With None, there is no workload and `durability` is not checked.
        why_locked_out: If `clients` is None although the system has clients, why they cannot use these servers. The
            run is then inconclusive, unless the user chooses another workload or none.
        client_port: The port for client endpoints. Default: the first TCP port in `ports` that peers do not use.
        url: The connection string that an application gets in ONETHRONE_URL. `{servers}` stands for the `HOST:PORT`
            of all members, separated by commas. With `{server}`, the whole URL is repeated for each member.
        complete_reports: Whether servers report every state change. Logs and polls can miss changes, so a missing
            report proves nothing there.
        binding_reports: Whether every reported vote and `accepted_epoch` has already been persisted or sent. If a
            server may log them earlier, then after a restart it is held only to what another server has confirmed.
        reports_from: What the user should check if reports are missing or contradictory, as a noun phrase such as
            "the log level".
        systems: What runs on each host, if the hosts differ: the title of its system, or its Compose service.
        fixed_hosts: The exact number of hosts that the system needs, or 0 if the number may vary.
        provisional: Whether the members and guarantees are only a guess, to be replaced after a first boot.
        assumptions: What was assumed about the system, one sentence each. A run prints them when it starts.
        inferred: What is only a guess, and so never fails a run (see `RunOp.inferred`).
        replication: How the primary is replaced, if a DCS or Sentinels coordinate failover. None if the servers vote.
        limits: With `replication`, what the guarantees tolerate: `lost_writes`, `lost_writes_s` and `two_primaries_s`.
        services: Supporting services, such as a proxy or a setup job (see `service`). Each gets its own host, in
            addition to the hosts in the plan. Services are not part of the `Ensemble`, and no guarantee covers them. A
            fault can target a service by name, or as one of the coordinators.
        usual_hosts: The default number of hosts, or 0 for the harness's own default.
        renewal_s: How soon a leader has to renew its leadership, in seconds, or 0 if that does not expire.
        why_fixed_members: The reason why none of its runs can have membership changes, if there is one.
        host_roles: The role of each host of the plan that runs something other than a server of the cluster.
        why_no_upgrade: Why no host can be restarted with another release, even if there is a setting `version`.
        election: How the leader is chosen, with the words that messages use for it.
        plugins: The plug-ins that every run of this system uses, in addition to the one that provides the system.
        parts: The data of those plug-ins. The harness does not look inside.
    """

    name: str
    guarantees: Sequence[GuaranteeSpec]
    timing: Timing
    _: KW_ONLY
    title: str = ""
    words: Vocabulary = field(default_factory=Vocabulary.of)
    features: Features = field(default_factory=Features)
    roles: MemberRoles = field(default_factory=MemberRoles)
    known_limits: Sequence[KnownLimit] = ()
    settings: Mapping[str, Any] = field(default_factory=dict)
    ports: Sequence[ServerPort] = ()
    clients: ClientSpec | None = None
    why_locked_out: str = ""
    client_port: int | None = None
    url: str = ""
    complete_reports: bool = False
    binding_reports: bool = True
    reports_from: str = ""
    systems: Mapping[str, str] = field(default_factory=dict)
    fixed_hosts: int = 0
    provisional: bool = False
    assumptions: Sequence[str] = ()
    inferred: Mapping[str, str] = field(default_factory=dict)
    replication: Replication | None = None
    limits: Mapping[str, float] = field(default_factory=dict)
    services: Sequence[ServerSpec] = ()
    usual_hosts: int = 0
    renewal_s: float = 0.0
    why_fixed_members: str = ""
    host_roles: Mapping[str, str] = field(default_factory=dict)
    why_no_upgrade: str | None = None
    election: ElectionKind = AMONG_SERVERS
    plugins: Sequence[str] = ()
    parts: Parts = NO_PARTS

    @property
    def default_port(self) -> int:
        """The port for clients: `client_port`, or else the first TCP port that peers do not use, or else 0."""
        for_clients = (port.number for port in self.ports if port.protocol == "tcp" and not port.peers)
        return next(for_clients, 0) if self.client_port is None else self.client_port


# ---- how a server runs -----------------------------------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class DesignedExit:
    """An expected exit, such as that of a leader which shuts down by design when it loses its quorum.

    The server is restarted after one second, as a supervisor would do. The exit does not violate `no-crash` if one of
    the `faults` is active on any host, or ended less than `Timing.boot_deadline_s` ago.

    Attributes:
        faults: The fault types that may cause the exit, such as `("partition", "pause")`.
        status: The exit status. For a signal, 128 plus the signal's number.
        line: A string in one of the last lines of `Command.output`. If you also give `status`, both must match.

    Raises:
        ValueError: Neither `status` nor `line` is given, or `faults` is empty or has an unknown fault type.
    """

    faults: Sequence[str]
    status: int | None = None
    line: str = ""

    def __post_init__(self) -> None:
        """Raises ValueError unless the exit has a valid status or a log line, and lists known fault types."""
        # Imported late to avoid a cycle: a plug-in that defines its own fault types imports this module.
        from onethrone.nemesis.faults import FAULT_TYPES

        if self.status is None and not self.line.strip():
            raise ValueError("an expected exit needs a `status` or a `line`; otherwise it would match every crash")
        if self.status is not None and not 0 <= self.status <= 255:
            raise ValueError(f"the `status` of an expected exit must be from 0 to 255, not {self.status}")
        if isinstance(self.faults, str) or not self.faults:
            raise ValueError(
                'an expected exit needs `faults`, the fault types that may cause it, such as ["partition"]'
            )
        for fault_type in self.faults:
            if fault_type not in FAULT_TYPES:
                raise ValueError(f"an expected exit names the unknown fault type {fault_type!r}; see `onethrone list`")


@dataclass(frozen=True)
class Command:
    """How to start a server. The process must be the server itself, and must stay in the foreground.

    Attributes:
        argv: The program and its arguments.
        cwd: The absolute path of its working directory.
        output: The absolute path of the file that its stdout and stderr are appended to.
        env: Variables to add to the host's environment.
        clck: The address and port at which the server reports its clocks in response to the four-letter word `clck`.
            Only the built-in server supports this. With None, clock faults are verified without the server's help.
        restart_s: The delay in seconds before the server is restarted after it exits on its own. With None, it stays
            down.
        reader: A program that reads the server's output from a terminal and writes `output` instead of the server. It
            is not affected by faults, and runs until the end of the run.
        clock: The default `mode` of a clock fault: `monotonic` for both the monotonic and the wall clock, or `wall` for
            only the wall clock.
        takes_wrappers: Whether the program is a supervisor. If so, it gets `ServerSpec.wrappers` as extra arguments,
            and must start the real server through them, as the server's user.
        exits: The expected exits. Any other exit that no fault explains violates `no-crash`.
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
class StateFiles:
    """The files in which a server persists its epochs and votes.

    Whenever the server's process exits, the host's injector reads these files before it starts a new process. The
    process that `Command` starts must therefore be the one that writes them. The `stored` guarantee compares the files
    with what the server had reported, because Raft requires the term and vote to be on disk before a server responds
    (Ongaro and Ousterhout 2014, figure 2).

    Attributes:
        paths: The files, relative to `Node.directory`. `*` matches any name, as in `js/*/tav.idx`.
        parse: Takes the content of each existing file, by path, and returns the state on disk for each group.
        parse_changed: Like `parse`, but called whenever the running server has written the files, to catch a vote that
            is lost only briefly. It must skip anything that may be a write in progress. If two writes are less than
            about a millisecond apart, only the second is seen. Only the `votes` guarantee uses the result.
    """

    paths: Sequence[str]
    parse: Callable[[Mapping[str, bytes]], Iterable[StoredState]]
    parse_changed: Callable[[Mapping[str, bytes]], Iterable[StoredState]] | None = None


@dataclass(frozen=True)
class Inspection:
    """A check of the servers' files for corruption, which runs after all servers have stopped.

    Servers that name the same directory are inspected together, using the first server's function.

    Attributes:
        directory: The directory to fetch, relative to `Node.directory`.
        find_errors: Takes the local copy of each server's directory, by host, and returns each error with its host.
            Hosts are not trusted, so limit how much you read.
    """

    directory: str
    find_errors: Callable[[Mapping[str, Path]], Iterable[tuple[str, ReportedError]]]


EventLines = Sequence[Sequence[str]]
"""How an event appears in a log: a sequence of lines, each given as the substrings that it must contain.

Other lines may appear between them, and the event happens at the last line. The substrings are not regular expressions,
because they are searched for on the hosts. For example, `(("became leader", "term"),)` is one line with both strings.
"""


Condition = Literal["service_started", "service_healthy", "service_completed_successfully"]
"""What a server or service must have reached before another one starts."""


@dataclass(frozen=True, kw_only=True)
class Startup:
    """When a server or service starts. The fields have the same meaning as in a Compose file.

    Attributes:
        name: The name that `depends_on` uses for it. Default: its host.
        depends_on: The condition that each named server or service must meet before the first start. Restarts do not
            wait.
        healthcheck: A command that runs repeatedly on its host while it is up. Default: its sandbox's health check.
        restart: The restart policy for when it exits on its own: `no`, `always`, `unless-stopped`, `on-failure` or
            `on-failure:COUNT`. Once the cluster has formed, a server's exit violates `no-crash` regardless of the
            policy.
        after_leader: Whether this service uses the cluster instead of supporting it. If so, it starts after the first
            leader was elected, and no server depends on it.
        noun: What messages call a service, as in "the service proxy".
    """

    name: str = ""
    depends_on: Mapping[str, Condition] = field(default_factory=dict)
    healthcheck: HealthCheck | None = None
    restart: str = "no"
    after_leader: bool = False
    noun: str = "service"


@dataclass(frozen=True)
class Heartbeat:
    """How the controller sees that a process is still working, if its log records only some of that work.

    Attributes:
        path: A file that grows by one line several times a second while the process works. It is relative to
            `Node.directory`.
        flush_path: A file that the controller creates to make the host log the latest work. The host then deletes it.
    """

    path: str
    flush_path: str


@dataclass(frozen=True, kw_only=True)
class ServerSpec:
    """How to run the server on one host. Paths are relative to `Node.directory`, and commands run on that host.

    Attributes:
        identity: The system's own ID for the server, exactly as it appears in `StateReport.leader`.
        command: How to start the server. The same command restarts it after a fault.
        parser: Creates a parser for its log, such as `ThingLog` or `partial(ThingLog, host)`.
        files: The files to install before the first start. Each path maps to the content, or to a function that returns
            the content or raises `UsageError`. ELF programs are made executable.
        programs: The programs that the server and its other commands need. Before a run, the harness fetches them and
            checks them on the host. Fetched programs come first on `PATH` and `PYTHONPATH`, and `programs/NAME` links
            to each. The history records their versions and hashes. Default: the program in `command`.
        wrappers: Commands that set something up and then `exec` their remaining arguments, outermost first, such as
            `("prlimit", "--nofile=256", "--")`. The server is started through them.
        logs: The files to copy into the run's folder when the run finishes.
        data_dir: The directory in which the server stores all its data. Disk faults and data faults need it.
        generated_files: Configuration files that the server's command creates, and that may contain `Node.address`.
        own_logs: The server's own log files, which are copied into the log that is parsed. Faults never change them.
        hostname: The DNS name that its peers use for it, usually `Node.name`. Empty if they use `Node.address`.
        client_port: Its client port, if that differs from `Profile.client_port`.
        published_ports: For a service, the ports that it offers to its users, as with `ports` in a Compose file.
        user: The user that runs the server and the commands that poll it, if not root. `isolate-clients` does not block
            this user's connections.
        unsupported_faults: The fault types that do not apply, each with the reason. Random schedules skip them, and
            other schedules must not use them.
        events: The events that can trigger a fault, by name, such as `elected`. All servers must have the same names.
            The event `snapshot` means that the server installs a snapshot from its leader. It is also recorded as an
            op.
        init: For a cluster that elects no leader until it has been initialized. The function takes the number of
            seconds for which a command may wait or retry, and returns the commands. They run once, as root, as soon as
            the servers have been started. The hosts take turns: each runs its first command, then each runs its second,
            and so on. Each command gets the previous command's output on standard input, so a token can be passed from
            host to host. If a command fails, the run ends and shows the command's standard error. The exit code 254
            means that the user's settings are wrong.
        prepare: A command that creates what the faults need, such as tables or streams. It runs only on the first host,
            as soon as all servers follow the same leader. With `Features.groups_prepared`, it runs as soon as all
            servers have started, and must wait for them to be ready.
        step_down: A command that asks the server to step down, for the `step-down` fault. It must print the server's
            response, and exit with 0 if the server received the request, even if the server is not the leader.
        membership: How to list and change the members through this server. With None, there are no membership changes.
        before_join: A command that runs as root before a joining server is started, after its `data_dir` was emptied.
            It gets the last output of `init` on standard input.
        status: Queries the server's state, as a cross-check of its log. If the two contradict each other, the run is
            inconclusive instead of failed. The function takes another function that connects to a port on the host,
            and a deadline in seconds. It returns one report for each group; only `role`, `leader`, `epoch` and `group`
            are used. A server that is not serving is `LOOKING`. Any exception counts as no response.
        state_files: Where the server persists its epochs and votes.
        inspection: How to check its files for corruption after the run.
        unwrap: For a log that wraps the server's own messages, for example in JSON: returns the message in a line, or
            "" if there is none. The harness quotes these messages if nothing in a log could be parsed.
        check_log: A command that prints one line to explain why the server's log is incomplete (a missing file, for
            example), or prints nothing. It runs after a failed start, and at the end of a run.
        shell_commands: For a server from a system file, its commands by key. `--dry-run` shows them.
        sandbox: What the server runs in, if anything, such as a `Container` of the plug-in `images`. Leave
            `Command.argv` empty to run the sandbox's own command. `Command.env` is added to its environment, and
            `Command.cwd` must be `Node.directory`. A supervisor (`Command.takes_wrappers`) stays on the host and starts
            the sandbox itself. All other commands also run on the host.
        aliases: Extra DNS names for the host, such as those of a Compose service. Several hosts may share a name.
        startup: What the server waits for before it starts, and its restart policy.
        version_checks: The `OldestRelease` entries whose `command` must run on the host, because the installed version
            is not known in advance. If it is too old, the run is refused before any server starts.
        heartbeat: A second file to follow, for the monitor of a plug-in's kind of election.
        parts: What plug-ins need to know about this server. The harness does not look inside.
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
    published_ports: Sequence[int] = ()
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
    shell_commands: Mapping[str, str] = field(default_factory=dict)
    check_log: Sequence[str] = ()
    sandbox: Sandbox | None = None
    aliases: Sequence[str] = ()
    startup: Startup = field(default_factory=Startup)
    version_checks: Sequence[OldestRelease] = ()
    heartbeat: Heartbeat | None = None
    parts: Parts = NO_PARTS

    @property
    def argv(self) -> list[str]:
        """The full command line that the host executes: the wrappers, the sandbox's launcher if any, and the command.

        A command that `takes_wrappers` comes first instead, with the wrappers as its arguments.
        """
        wrappers = [word for wrapper in self.wrappers for word in wrapper]
        if self.command.takes_wrappers:
            return [*self.command.argv, *wrappers]
        launcher = self.sandbox.launcher(self.command.cwd) if self.sandbox else []
        return [*wrappers, *launcher, *self.command.argv]

    @property
    def needed_programs(self) -> Sequence[Program]:
        """The programs to fetch or check for this server: `programs`, plus those of its sandbox.

        Without `programs` and a sandbox, this is the program in `command`, unless that is in `files` or on every
        host.
        """
        if self.sandbox:
            programs = [*self.sandbox.programs(), *(self.programs or ())]
            return list({program.name: program for program in programs}.values())
        if self.programs is not None:
            return self.programs
        name = self.command.argv[0] if self.command.argv else "sh"
        is_installed = "/" in name and (not name.startswith("/") or name.endswith(tuple(self.files)))
        return () if is_installed or name in ("sh", "python3") or "PATH" in self.command.env else (Program(name),)

    def read_files(self) -> dict[str, bytes]:
        """Fetches or builds the content of each entry in `files`.

        Returns:
            The content of each file, by path.

        Raises:
            UsageError: A file is not available, such as the program of a release.
        """
        files = {**self.files, **(self.sandbox.files(self.command.env) if self.sandbox else {})}
        return {path: content() if callable(content) else content for path, content in files.items()}


# ---- the system ------------------------------------------------------------------------------------------------------


class System(Protocol):
    """A system under test, for one cluster. A plug-in implements this protocol, and need not inherit from it.

    Attributes:
        Settings: A subclass of `SystemSettings`, or that class itself if the system has no settings.
    """

    Settings: Any

    def __init__(self, settings: Any, ensemble: Ensemble) -> None:
        """Creates the system for one cluster.

        Args:
            settings: An instance of `Settings`.
            ensemble: The servers of the run.  Their addresses are empty before hosts exist.

        Raises:
            UsageError: The system cannot run with these settings on this ensemble.
        """

    def profile(self) -> Profile:
        """Describe the system as a whole.

        Returns:
            Its guarantees, timing, ports and clients.
        """

    def server(self, host: str) -> ServerSpec:
        """Describe one server.

        Args:
            host: A host of the ensemble.

        Returns:
            How to run the server on that host.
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
