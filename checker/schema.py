"""The values of ops as types: the tables of docs/history.md in Python.

`checker.facts.parsing` converts the values in a file to these types.  It ignores fields that are not named here.
"""

from __future__ import annotations

import re
import signal
from typing import Annotated, Any, Literal

import msgspec

from onethrone import _old_api
from onethrone.checker.election_kinds import AMONG_SERVERS, THROUGH_LEASE, ElectionKind
from onethrone.checker.imported import Imported
from onethrone.checker.plural import join_with_and
from onethrone.checker.quorums import Quorum
from onethrone.checker.replication import Replication
from onethrone.checker.units import SECONDS_MAX, Seconds
from onethrone.checker.vocabulary import RAFT, ZAB, Vocabulary

SCHEMA = 1
"""The version of the history format."""

Role = Literal["LOOKING", "FOLLOWING", "LEADING", "OBSERVING"]
ServerPhase = Literal["election", "discovery", "synchronization", "broadcast"]
Count = Annotated[int, msgspec.Meta(ge=0)]
"""An epoch, an interval, a weight: never negative."""

BOOT_S = 15.0
"""The default for `Deadlines.boot_s`."""
DETECTION_S = 1.0
"""The default for `Deadlines.detection_s`, if the run has no settings to derive it from."""

CLIENT_TIMEOUT_S = 2.0
"""The default for `RunOp.client_timeout_s`, and for the clients of a run."""

LABEL_MAX = 300
"""Maximum length of a group's label."""

ABORT_SIGNALS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT)
PANIC = re.compile(
    r"panic: |fatal error: |thread '[^']*' (\(\d+\) )?panicked at |(#\s+)?SIG(SEGV|BUS|ILL|FPE|ABRT)\b"
    r"|(Aborted|Segmentation fault)( \(core dumped\))?$"
)
"""How Go, Rust, the JVM and a shell log an abort.  An uncaught exception is none: that is how many programs give up."""

RESERVED_NAMES = ("controller", "nemesis")
"""Names of processes that are not hosts."""


class InvalidValue(Exception):
    """An op's value does not match what its `f` requires.  The message names the field."""

    def __init__(self, message: str, index: int | None = None) -> None:
        super().__init__(message)
        self.index = index
        """The index of the op, if it is known."""


class ServerEntry(msgspec.Struct):
    """One server of the ensemble.  Participants vote.  ZooKeeper's observers and the candidates for a lease do not."""

    sid: int
    role: Literal["participant", "observer", "candidate", "spare", "service"] = "participant"
    """Its role at the start.  A spare is no member and does not run, until a change adds it (`checker.membership`)."""
    system: str = ""
    """The server's system, in an ensemble that mixes several."""
    uses: list[str] | None = None
    """For a candidate, the servers of the store whose addresses it has.  None means all."""
    name: str = ""
    """For a service, what people call it."""
    used_by: list[str] | None = None
    """For a service, the hosts that depend on it.  None means all servers."""
    logged: bool = True
    """False for a server of an imported history that only the others' logs mention."""


class QuorumRule(msgspec.Struct):
    """What counts as a quorum.  `groups` maps a name to sids, and `weights` a sid to its weight (default: 1)."""

    kind: Literal["majority", "hierarchical"]
    groups: dict[str, list[int]] = {}
    weights: dict[str, Count] = {}


class EnsembleSettings(msgspec.Struct):
    """The zoo.cfg settings from which missing bounds are derived.  Limits are in ticks; 0 means not stated."""

    tick_ms: Count = 0
    init_limit: Count = 0
    sync_limit: Count = 0
    max_notification_interval_ms: Count = 60_000


class Deadlines(msgspec.Struct):
    """Bounds in seconds.  A null one follows from the settings, as in histories of version 0.1."""

    convergence_s: Seconds | None = None
    stepping_down_s: Seconds | None = None
    boot_s: Seconds | None = None
    """From a server's start to its first report."""
    restart_s: Seconds | None = None
    """A longer time for that, if `--start-timeout` or a health check allows one."""
    detection_s: Seconds | None = None
    """The shortest silence that can trip the system's failure detector."""
    availability_s: Seconds | None = None
    """How long a healthy majority may refuse writes, if the system's own waits exceed `convergence_s`."""
    lost_writes: Count | None = None
    lost_writes_s: Seconds | None = None
    """With `replication`, how many writes `durability` lets a run lose, and in how long a window.  If neither is
    given, it may lose none."""
    two_primaries_s: Seconds | None = None
    """With `replication`, for how long `unique-leader` lets two primaries take writes."""


LIMITS = {"lost_writes": "durability", "lost_writes_s": "durability", "two_primaries_s": "unique-leader"}
"""The fields of `Deadlines` that are limits for a primary, each with the promise that it claims."""


class LookupTimes(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How long a DNS fault can still affect a system's processes after it has ended, in seconds.

    The defaults are the longest values among common runtimes, so they cannot cause a false failure.
    """

    timeout_s: Seconds = 10.0
    """How long a lookup waits for an unresponsive resolver. glibc and Go try twice, for 5 s each (resolv.conf(5))."""
    cache_s: Seconds = 30.0
    """How long an address is cached. The default is the JVM's `networkaddress.cache.ttl`."""
    negative_cache_s: Seconds = 10.0
    """How long a failed lookup is cached. The default is the JVM's `networkaddress.cache.negative.ttl`."""


class FastDeadlines(msgspec.Struct, frozen=True):
    """The bounds that follow from the divided timeouts of a fast run, in seconds.  They convict nobody."""

    convergence_s: Seconds
    stepping_down_s: Seconds
    failover_deadline_s: Seconds | None = msgspec.field(default=None, name="takeover_s")

    @property
    def shortest_s(self) -> float:
        """The shortest one that the run has a promise for."""
        return (
            min(self.convergence_s, self.stepping_down_s)
            if self.failover_deadline_s is None
            else self.failover_deadline_s
        )


class LeaseTerms(msgspec.Struct, frozen=True, omit_defaults=True):
    """The lease for which a run's candidates compete (docs/checking.md, "Leases").  The participants are its store."""

    store: str
    """The name of the store's system, or "none" if the candidates only talk to each other."""
    duration_s: Seconds
    failover_deadline_s: Seconds = msgspec.field(name="takeover_s")
    """The bound of the promise `failover`."""
    grace_s: Seconds
    """How long a candidate may still act after a pause that cost it the lease."""
    tolerance_s: Seconds = 0.0
    """The longest overlap that is no violation."""
    strict: bool = False
    """Whether an overlap is a violation even if no lease could have prevented it."""
    assumed: bool = False
    """Whether `duration_s` is a default, because the user did not state it."""
    probed: bool = False
    """Whether acts come from a probe.  What a probe sees may outlive the candidate's process."""
    volatile: bool = False
    """Whether the store forgets its locks when one of its servers restarts."""
    is_deadline_stated: bool = msgspec.field(default=False, name="takeover_stated")
    """Whether the user stated `failover_deadline_s`, so that it holds even if `duration_s` is assumed."""

    @property
    def duration_ns(self) -> int:
        """`duration_s` in nanoseconds."""
        return round(self.duration_s * 1e9)

    @property
    def failover_deadline_ns(self) -> int:
        """`failover_deadline_s` in nanoseconds."""
        return round(self.failover_deadline_s * 1e9)

    @property
    def grace_ns(self) -> int:
        """`grace_s` in nanoseconds."""
        return round(self.grace_s * 1e9)

    @property
    def tail_ns(self) -> int:
        """The longest time for which a correct candidate may act on a lease that it has lost."""
        return max(self.duration_ns, self.grace_ns)

    @property
    def tolerance_ns(self) -> int:
        """`tolerance_s` in nanoseconds."""
        return round(self.tolerance_s * 1e9)

    @property
    def pace_ns(self) -> int:
        """The longest time between two acts that is no silence."""
        return min(self.duration_ns // 4, 10**9)


class RecordedReplication(Replication, frozen=True):
    """`Replication` as the history stores it, with the key that histories have always had for `coordinators`."""

    coordinators: tuple[str, ...] = msgspec.field(default=(), name="deciders")


class KnownLimit(
    msgspec.Struct,
    metaclass=_old_api.StructWithOldKeywords,
    frozen=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
):
    """A gray failure that a system is known not to survive (docs/checking.md, "Known limits").

    An outage during such a fault does not fail the run. The fault must match all fields.
    """

    type: str = msgspec.field(default="", name="kind")
    """The fault type. Plans and system files call it `type`; the history calls it `kind`."""
    role: Literal["leader", "follower"] | None = None
    """"leader" if a server that the fault targets is the leader when the fault starts, otherwise "follower"."""
    shape: str = ""
    """The shape of a network fault. Empty for a fault that affects servers instead of links."""
    port: int | None = None
    """The affected port, or None for a fault that affects all ports."""


class RunOp(msgspec.Struct):
    """The value of `run`, the first op: the ensemble and its bounds (docs/history.md, "run")."""

    ensemble: dict[str, ServerEntry]
    settings: EnsembleSettings
    name: str = ""
    seed: int | str | None = None
    system: str = ""
    quorum: QuorumRule = msgspec.field(default_factory=lambda: QuorumRule("majority"))
    deadlines: Deadlines = msgspec.field(default_factory=Deadlines, name="bounds")
    lookup_times: LookupTimes = LookupTimes()
    speedup: Annotated[float, msgspec.Meta(ge=1, le=10**6)] = 1
    """The factor by which the system's timeouts were divided (`checker.fast_runs`)."""
    fast_deadlines: FastDeadlines | None = msgspec.field(default=None, name="fast_bounds")
    """Only in a fast run.  `deadlines` and `lease.failover_deadline_s` are then those at the user's own settings."""
    low_thresholds: dict[str, int] = {}
    """The system's thresholds for snapshots and batches that this run lowered, with their values."""
    groups: dict[str, list[str]] | None = None
    """Group -> its members; None: the run has one group, which has no name."""
    unchecked: list[str] = msgspec.field(default_factory=list, name="unjudged")
    """Promises that the system does not claim, or does not report enough data for."""
    enforced_opt_ins: list[str] = msgspec.field(name="claimed", default_factory=list)
    """The opt-in promises that the system claims.  Parsing adds the others to `unchecked`."""
    known_limits: list[KnownLimit] | None = None
    """None in a history from before `gray-failures`.  Its faults have no sizes, and that promise convicts nobody."""
    why: Any = None
    """Promise -> why it is not judged, or how its bound is calculated; for messages."""
    default_faults: bool = False
    """Whether the user chose neither a schedule nor kinds of fault.  The run must then judge a failover."""
    impossible_faults: dict[str, str] = {}
    """Kind of fault -> why this run could not have it, for the kinds that a schedule is usually drawn from."""
    scenarios: dict[str, list[str]] = {}
    """Scenario -> its signs (`checker.scenarios`), for those that a drawn schedule could have."""
    impossible_scenarios: dict[str, str] = {}
    """Scenario -> why this run could not have it."""
    latency: dict[str, float] = {}
    """The `delay_ms` and `jitter_ms` of every link, for the whole run.  The bounds include it already."""
    read_mode: str = ""
    """How clients read, in the system's own words, such as "serializable"; for messages."""
    heal_after_s: Seconds | None = msgspec.field(default=None, name="lease_s")
    """The run gives up on a host that has been silent for twice this time."""
    start_timeout_s: Seconds | None = None
    """The longest that the run waits for its servers and services to start.  The checkers do not use it."""
    complete_reports: bool | None = None
    """False if a server may change its state without a report.  Liveness violations are then cross-checked."""
    stated_binding_reports: bool | None = msgspec.field(default=None, name="binding_reports")
    """Use `binding_reports`."""
    reports_from: str | None = None
    """The patterns or the log layout that the reports come from, for messages."""
    assumptions: list[str] = []
    """What the harness assumed about the system, one sentence each; for messages."""
    leader_reads: bool = False
    """Whether followers may refuse a `read-all`.  A server that does needs no final read."""
    without_data: list[str] = []
    """The hosts whose servers vote and serve no clients, such as arbiters.  They need no final read."""
    dirty_reads: bool = False
    """Whether a read may return a value that is not committed.  `durability` then covers only acknowledged values."""
    client_timeout_s: Seconds | None = None
    """How long a client waits for an answer.  A run that states it has clients that try to write all the time."""
    must_recover: bool = False
    """Whether the system should elect a leader even if `convergence` is unjudged, since only its bound is unknown."""
    standing_leader: bool = True
    """False if the system elects a leader only when it has a job for one, so that time without one means nothing."""
    stated_strict_epochs: bool | None = msgspec.field(default=None, name="strict_epochs")
    """Use `strict_epochs`."""
    durable_epochs: bool = False
    """Whether a leader stores its role, and so may resume its epoch after a restart."""
    survives_power_cut: bool = False
    """Whether the system claims that its servers can lose all that they have not synced."""
    services: dict[str, ServerEntry] = {}
    """The hosts with the role `service`.  A file has them in `ensemble`, and here that keeps only the other hosts."""
    vocabulary: Vocabulary | None = None
    """None stands for ZooKeeper's, and in histories before version 0.3 also for Raft's.  Use `words`."""
    lease: LeaseTerms | None = None
    """None unless candidates compete for a lease."""
    replication: RecordedReplication | None = None
    """None unless the members are a primary and its replicas, whose failover others decide."""
    libraries: dict[str, str] = {}
    """The candidates' programs and packages, each with its release or "".  The checkers do not use it."""
    custom_guarantees: dict[Annotated[str, msgspec.Meta(pattern=r"\A[\w-]{1,200}\Z")], str] = msgspec.field(
        name="promises", default_factory=dict
    )
    """Custom promises: name -> where its function is.  The checkers never load one."""
    workload: str = ""
    """Where the custom client class is, if one took the place of ours."""
    writes: list[str] | None = None
    """The names of that workload's writes.  None means the customary ones (`checker.facts.clients`)."""
    faults_known: bool = True
    """False if faults may have been active that the history does not have.  Few promises can then be judged."""
    imported: Imported | None = None
    """None unless the history was made from logs."""
    schema: int = SCHEMA

    def __post_init__(self) -> None:
        self.services = self.services | {host: one for host, one in self.ensemble.items() if one.role == "service"}
        self.ensemble = {host: one for host, one in self.ensemble.items() if one.role != "service"}

    @property
    def election(self) -> ElectionKind:
        """How the run's leader is chosen."""
        return AMONG_SERVERS if self.lease is None else THROUGH_LEASE

    @property
    def cluster_under_test(self) -> str:
        """What the verdict is about: the members' services or systems if the run names them, or else its system."""
        names = dict.fromkeys(server.system for server in self.ensemble.values() if server.system)
        return join_with_and(list(names)) or self.system or "the cluster"

    @property
    def words(self) -> Vocabulary:
        """The system's own words.  A system that states none, and has no ticks, is taken for Raft."""
        return self.vocabulary or (ZAB if self.settings.tick_ms or not self.system else RAFT)

    @property
    def strict_epochs(self) -> bool:
        """Whether the system claims that no leader ever resumes its epoch.  ZAB does, unless the run says otherwise."""
        return self.words.zab if self.stated_strict_epochs is None else self.stated_strict_epochs

    @property
    def binding_reports(self) -> bool:
        """Whether a server has stored or sent each vote and durable epoch that it reports.  A log may be ahead."""
        stated = self.stated_binding_reports
        return self.complete_reports is not False if stated is None else stated

    @property
    def convergence_ns(self) -> int:
        """The bound of `convergence`.  In a history that does not state it, it follows from ZooKeeper's settings.

        Servers notice a loss in `sync_limit` ticks, and have each other's votes after one notification interval.  The
        three steps of discovery and synchronization take at most `init_limit` ticks each.  A second is for busy hosts.
        """
        if self.deadlines.convergence_s is not None:
            return round(self.deadlines.convergence_s * 1e9)
        ticks = 3 * self.settings.init_limit + self.settings.sync_limit
        return (ticks * self.settings.tick_ms + self.settings.max_notification_interval_ms + 1000) * 1_000_000

    @property
    def stepping_down_ns(self) -> int:
        """The bound of `stepping-down`.  In a history that does not state it, it follows from ZooKeeper's settings.

        A leader gives up on a follower after either limit, and counts its followers once in each whole tick.
        """
        if self.deadlines.stepping_down_s is not None:
            return round(self.deadlines.stepping_down_s * 1e9)
        ticks = max(self.settings.init_limit, self.settings.sync_limit) + 2
        return (ticks * self.settings.tick_ms + 1000) * 1_000_000

    @property
    def boot_ns(self) -> int:
        """The boot time that the system declares, in nanoseconds.  A fault explains a crash for no longer than this."""
        return round((BOOT_S if self.deadlines.boot_s is None else self.deadlines.boot_s) * 1e9)

    @property
    def boot_deadline_ns(self) -> int:
        """How long a server may take from its start to its first report, in nanoseconds."""
        return max(self.boot_ns, round((self.deadlines.restart_s or 0) * 1e9))

    @property
    def client_timeout_ns(self) -> int:
        """How long a client waits for an answer, in nanoseconds."""
        return round((self.client_timeout_s or CLIENT_TIMEOUT_S) * 1e9)

    @property
    def detection_ns(self) -> int:
        """The shortest silence that can trip the system's failure detector, in nanoseconds."""
        if self.deadlines.detection_s is not None:
            return round(self.deadlines.detection_s * 1e9)
        return self.settings.sync_limit * self.settings.tick_ms * 1_000_000 or round(DETECTION_S * 1e9)

    @property
    def voters(self) -> list[str]:
        """The hosts of the participants at the start, in the order of their sids."""
        return sorted((h for h, s in self.ensemble.items() if s.role == "participant"), key=self.sid)

    @property
    def candidates(self) -> list[str]:
        """The hosts that compete for the lease, in the order of their sids."""
        return sorted((h for h, s in self.ensemble.items() if s.role == "candidate"), key=self.sid)

    @property
    def coordinators(self) -> list[str]:
        """The hosts that decide the failover of a primary, in the order of their sids."""
        names = self.replication.coordinators if self.replication else ()
        services = [host for host, service in self.services.items() if service.name in names]
        return sorted([*services, *(host for host in self.ensemble if host in names)], key=self.sid)

    @property
    def coordinators_needed(self) -> int:
        """How many of them must agree on a failover."""
        return max(len(self.coordinators) // 2 + 1, self.replication.quorum if self.replication else 0)

    def at_fast_deadlines(self) -> RunOp:
        """Returns the run as if its divided timeouts were the user's own settings."""
        if (fast := self.fast_deadlines) is None:
            return self
        replace, lease = msgspec.structs.replace, self.lease
        deadlines = replace(self.deadlines, convergence_s=fast.convergence_s, stepping_down_s=fast.stepping_down_s)
        if lease is not None and fast.failover_deadline_s is not None:
            lease = replace(lease, failover_deadline_s=fast.failover_deadline_s)
        return replace(self, deadlines=deadlines, lease=lease, speedup=1, fast_deadlines=None)

    def for_group(self, group: str) -> RunOp:
        """Returns the run as one group sees it: its members vote by majority, and all other servers are observers.

        Raises:
            KeyError: The run has no such group.
        """
        members = (self.groups or {})[group]
        ensemble = {
            host: ServerEntry(server.sid, "participant" if host in members else "observer")
            for host, server in self.ensemble.items()
        }
        return msgspec.structs.replace(self, ensemble=ensemble, quorum=QuorumRule("majority"), groups=None)

    def sid(self, host: str) -> int:
        """Returns the id of the host's server.

        Raises:
            KeyError: The host is not in the ensemble.
        """
        return (self.ensemble.get(host) or self.services[host]).sid

    def host(self, sid: int | None) -> str:
        """The host of `sid`, or `server SID` if it is not in the ensemble."""
        return next((h for h, s in self.ensemble.items() if s.sid == sid), f"server {sid}")

    def quorums(self) -> Quorum[int]:
        """Returns the ensemble's quorum rule."""
        weights = {int(sid): weight for sid, weight in self.quorum.weights.items()}
        groups = self.quorum.groups.values() if self.quorum.kind == "hierarchical" else ()
        return Quorum({self.sid(h) for h in self.voters}, groups, weights)


PHASES_OF_0_1 = {"core": "majority", "all": "everyone"}
"""The names of the two recovery phases in histories of version 0.1, and their current names."""


class Phase(msgspec.Struct):
    """The value of `phase`: the run enters a phase.  `majority` is majority recovery, `everyone` full recovery."""

    phase: Literal["calm", "storm", "majority", "everyone", "end", "core", "all"]

    def __post_init__(self) -> None:
        self.phase = PHASES_OF_0_1.get(self.phase, self.phase)  # type: ignore[assignment]


class Granted(msgspec.Struct, gc=False):
    """A server's binding vote: the last epoch that it granted, and to which sid.  In Raft, currentTerm and votedFor."""

    epoch: Count
    to: int | Literal["nobody"]

    def keeps(self, earlier: Granted) -> bool:
        """Whether it may follow the other as a server's last vote."""
        return self.epoch > earlier.epoch or (self.epoch == earlier.epoch and earlier.to in ("nobody", self.to))

    def contradicts(self, other: Granted) -> bool:
        """Whether the two give one epoch to different servers."""
        return not self.keeps(other) and not other.keeps(self)


class GroupOp(msgspec.Struct):
    """The value of `group`: a group was created during the run."""

    group: str
    members: list[str]


class GroupLabel(msgspec.Struct):
    """The value of `label`: what people call a group whose own name says little, such as "stream orders"."""

    group: str
    label: Annotated[str, msgspec.Meta(min_length=1, max_length=LABEL_MAX)]


class CastVote(msgspec.Struct, gc=False):
    """One vote in a leader's evidence.  A field of an unexpected type counts as unknown."""

    leader: Any = None
    round: Any = None
    state: Any = None


class LeaderEvidence(msgspec.Struct, gc=False):
    """The `evidence` in a leader's report.  Sids are given as a list, or as the keys of an object."""

    votes: list[int] | dict[int, CastVote] | None = None
    epoch_acks: list[int] | dict[int, Any] | None = None
    """By sid: its current epoch and last zxid."""
    newleader_acks: list[int] | dict[int, Any] | None = None
    own: Any = None
    """Its own current epoch and last zxid when it was elected."""

    def acked_histories(self) -> dict[int, list[int]]:
        """Returns the known pairs of `epoch_acks` by sid, if they can be compared with `own`."""
        if not _is_pair(self.own) or not isinstance(self.epoch_acks, dict):
            return {}
        return {sid: ack for sid, ack in self.epoch_acks.items() if _is_pair(ack)}

    @property
    def shows_histories(self) -> bool:
        """Whether it has the leader's own pair, and room for those of the others."""
        return _is_pair(self.own) and isinstance(self.epoch_acks, dict)


def _is_pair(value: Any) -> bool:
    return type(value) is list and len(value) == 2 and type(value[0]) is type(value[1]) is int


class State(msgspec.Struct, gc=False, kw_only=True):
    """The value of `state`: a server's state after a transition (docs/history.md, "state").  None means not reported.

    The fields are nearly in the order in which servers write them, since msgspec finds the next field fastest.
    """

    group: str | None = None
    sid: int | None = None
    role: Role
    phase: ServerPhase | None = None
    round: int | None = None
    leader: int | None = None
    accepted_epoch: Count | None = None
    current_epoch: Count | None = None
    last_zxid: int | None = None
    epoch: Count | None = None
    established: bool | None = None
    evidence: LeaderEvidence | None = None
    """Kept only for a leader, to save memory while ops wait to be sorted."""
    granted: Granted | None = None
    assumed: bool | None = None
    epoch_inferred: bool | None = None
    """The leader did not name its epoch.  `epoch`, if there is one, comes from an earlier report."""
    seen_epoch: Count | None = None
    """A later epoch than `epoch`, which the same process has been in."""
    restarts_epochs: bool | None = msgspec.field(default=None, name="recounted")
    """In an imported history: the leaders before this one may belong to another cluster, or to an earlier one."""

    @property
    def is_established(self) -> bool:
        """Whether it leads, and a quorum has acknowledged its epoch."""
        return self.established is True and self.role == "LEADING"

    @property
    def highest_epoch(self) -> int:
        """The highest epoch in any of its fields; 0 if there is none."""
        granted = 0 if self.granted is None else self.granted.epoch
        return max(self.epoch or 0, self.accepted_epoch or 0, self.current_epoch or 0, self.seen_epoch or 0, granted)

    @property
    def has_joined(self) -> bool:
        """Whether it leads, follows or observes, in phase `broadcast` or an unknown one."""
        if self.role == "LOOKING" or self.phase not in (None, "broadcast"):
            return False
        return self.role != "LEADING" or self.established is not False

    @property
    def may_be_established(self) -> bool:
        """Whether it reports LEADING, and leaves open whether a quorum has acknowledged its epoch."""
        return self.role == "LEADING" and self.established is None and self.phase not in ("election", "discovery")


class StatusAnswer(msgspec.Struct):
    """The value of `status`: a server's reply to a status request.  Only `checker.witnesses` uses it."""

    role: Role
    leader: int | None = None
    epoch: Count | None = None
    group: str | None = None


Duration = Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX * 10**9)]
"""Nanoseconds."""


class WorkReport(msgspec.Struct, gc=False):
    """The value of `act`: a candidate did the leader's work once, at most `window_ns` before the op's time.

    The op's `time_error` widens that window on both sides.
    """

    window_ns: Duration = 0
    token: int | None = None
    """Its fencing token."""
    folded: Count = 0
    """How many acts came between the host's previous `act` op and this one.  All three have the same token."""
    gap_ns: Duration = 0
    """If acts were folded, the longest window of any of them.  So it acted at least once in any time twice as long."""


class Lead(msgspec.Struct, gc=False):
    """The value of `lead`: a candidate begins a new leadership."""

    token: int | None = None


class Want(msgspec.Struct, gc=False):
    """The value of `want`: a candidate begins to compete, at most `window_ns` before the op's time."""

    window_ns: Duration = 0


class Started(msgspec.Struct):
    """The value of `started`: the server's process runs."""

    sid: int | None = None
    pid: int | None = None
    accepted_epoch: Count | None = None
    current_epoch: Count | None = None


class Stopped(msgspec.Struct):
    """The value of `stopped`: the server's process has exited.  Also that of `child-exited`."""

    how: str | None = None
    code: int | None = None
    pid: Any = None
    asked: Any = None
    """How we ended it, if we did: "kill" or "stop"."""
    reason: Any = None
    """Why it exited, if the server reports that itself."""
    last_lines: list[str] = []
    """The end of its output.  First comes the line most likely to say why: that of a panic, or else the very last."""
    permitted_by: list[str] = []
    """The kinds of fault during which the system declares this exit to be its design."""
    restarts: bool = False
    """Whether its restart policy starts it again.  That explains nothing."""
    program: str = ""
    """The name of a child's program."""

    @property
    def last_words(self) -> str:
        """The line that is most likely to say why it ended; or nothing."""
        return str(self.reason or next(iter(self.last_lines), ""))

    @property
    def signal_number(self) -> int | None:
        """The signal that ended it.  A wrapper, such as a shell, reports its child's as a status above 128."""
        if self.how == "exit" and self.code is not None and 128 < self.code < 160:
            return self.code - 128
        return self.code if self.how == "signal" else None

    @property
    def is_sigkill(self) -> bool:
        """Whether it was killed, which no program brings about by failing."""
        return self.signal_number == signal.SIGKILL

    @property
    def is_graceful(self) -> bool:
        """Whether it ended as a server does that is asked to stop."""
        return (self.how, self.code) == ("exit", 0) or self.signal_number == signal.SIGTERM

    @property
    def is_abort(self) -> bool:
        """Whether it died of a signal that a bug raises, or failed with a panic in its log."""
        has_panicked = any(map(PANIC.match, [self.last_words, *self.last_lines]))
        return self.signal_number in ABORT_SIGNALS or (has_panicked and not (self.is_graceful or self.is_sigkill))

    @property
    def is_failure(self) -> bool:
        """Whether it is known to have ended in a way that neither a stop nor a kill brings about."""
        is_known = self.how == "exit" or self.signal_number is not None or self.is_abort
        return is_known and not (self.is_graceful or self.is_sigkill)

    def describe(self) -> str:
        """How it ended, as a predicate: "exited with status 2", "died of SIGSEGV"."""
        name = next((each.name for each in signal.Signals if each == self.signal_number), "")
        if self.code is None or self.how not in ("exit", "signal"):
            return "exited" if self.how == "exit" else "stopped"
        if self.how == "signal":
            return f"died of {name or f'signal {self.code}'}"
        return f"exited with status {self.code}" + (f" ({name})" if name else "")


class Stored(msgspec.Struct, gc=False):
    """The value of `stored`: what the server's disk held when the host's injector read it."""

    sid: int | None = None
    group: str | None = None
    accepted_epoch: Count | None = None
    current_epoch: Count | None = None
    granted: Granted | None = None

    @property
    def highest_epoch(self) -> int:
        """The highest epoch in any of its fields; 0 if there is none."""
        return max(self.accepted_epoch or 0, self.current_epoch or 0, self.granted.epoch if self.granted else 0)


class Healed(msgspec.Struct):
    """The value of `healed`: the host's injector undid these faults on its own.  None means all of them."""

    faults: list[str] | None = None


class Snapshot(msgspec.Struct):
    """The value of `snapshot`: the server installs a snapshot from its leader."""


class Repaired(msgspec.Struct):
    """The value of `repaired`: the server did not rejoin with the data that `fault` left, and has its own back."""

    fault: str | None = None
    why: str | None = None
    """It "exited", or it ran and stayed "absent"."""


class Starved(msgspec.Struct):
    """The value of `starved`: from now on, the host's processes are short of CPU time."""

    late_ns: Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX * 10**9)] | None = None
    stood_still: bool | None = None


class Recovered(msgspec.Struct):
    """The value of `recovered`: the host is no longer short of CPU time."""

    longest_ns: Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX * 10**9)] | None = None


class CpuWait(msgspec.Struct, frozen=True, gc=False):
    """The value of `cpu-wait`: how the server spent the last `span_ns`, while other processes competed for the CPU."""

    span_ns: Annotated[int, msgspec.Meta(gt=0, le=SECONDS_MAX * 10**9)]
    ran_ns: Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX * 10**9)]
    waited_ns: Annotated[int, msgspec.Meta(gt=0, le=SECONDS_MAX * 10**9)]


class Size(msgspec.Struct, frozen=True, gc=False):
    """How much a fault disturbs each link, clock or disk that it hits (`checker.facts.sizes`)."""

    loss: Annotated[float, msgspec.Meta(ge=0, le=1)] = 0.0
    """The share of the packets that it loses."""
    delay_s: Seconds = 0.0
    """The most by which it delays a packet, a sync or a timer, or by which a clock jumps."""
    drift: Seconds = 0.0
    """The share by which a clock runs fast or slow."""


class Lookups(msgspec.Struct, frozen=True):
    """What the lookups get that a fault with the effect `names` meets."""

    answer: Literal["nxdomain", "servfail", "timeout", "slow", "stale"]
    names: dict[str, str] = {}
    """Each wrong name, and the host that it belongs to."""
    delay_s: Seconds | None = None
    """By how much a slow answer is late."""
    addresses: dict[str, str] = {}
    """By name, the address that a stale answer gives."""
    owners: dict[str, str | None] = {}
    """By name, the host that has that address now, if any."""


class FaultOp(msgspec.Struct, gc=False):
    """The value of a nemesis op: a fault is armed, starts, changes or stops (docs/history.md, "Nemesis ops")."""

    fault: str
    step: Literal["arm", "start", "change", "stop"]
    hosts: list[str] = []
    effects: list[dict[str, Any]] | None = None
    size: Size | None = None
    shape: str = ""
    port: int | None = None
    targets: list[str] = []
    """The hosts that it was aimed at."""
    process: str | None = None
    """The one program of each server that it hits, if it does not hit all."""
    scenario: str = ""
    """The occurrence that it belongs to, such as "stale-voter.3"."""
    runs_ordinarily: bool | None = None
    forgets: bool | None = None
    corrupts: bool | None = None
    isolates_clients: bool | None = msgspec.field(default=None, name="cuts_clients")
    is_load: bool | None = None
    """Whether it is a burst of writes, which is no fault for any promise."""
    lookups: Lookups | None = None
    moved: list[str] = []
    """The hosts that get another address.  Others may remember the old one, even if the name follows at once."""
    evidence: dict[str, Any] | None = None


class Stream(msgspec.Struct):
    """How many events a host wrote, and how many of them arrived.  None means unknown."""

    sent: Count | None = None
    received: Count | None = None


ChangeAction = Literal["add-voter", "add-learner", "promote", "remove"]


class Reconfigure(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of `reconfigure`: one step of a change of members (`checker.membership`).

    Its `invoke` is followed by `ok` if the system accepted it and a server lists it, by `fail` if the system refused
    it, or by `info` if nobody knows.
    """

    change: str
    """Unique in the history, such as "f3.2"."""
    action: ChangeAction
    host: str
    fault: str = ""
    """The fault whose procedure it belongs to."""
    via: str = ""
    """The server that was asked last."""
    empty: bool = False
    """Whether the host's server starts with empty data.  It is then a new server, whatever ran there before."""


class Members(msgspec.Struct, frozen=True):
    """A cluster's membership, as reported by one server.

    Attributes:
        voters: The hosts of the voting members.
        learners: The hosts of the non-voting members.
    """

    voters: tuple[str, ...]
    learners: tuple[str, ...] = ()


class ServiceEvent(msgspec.Struct):
    """The value of `service-exited` and `service-started`: the service of this name has failed, or runs again."""

    service: str


class Connected(msgspec.Struct):
    """The value of `connected`: a host was first seen with a connection `to` the host of a service."""

    host: str
    to: str


class RestartLoop(msgspec.Struct):
    """A service that its policy restarted again and again, also after the set-up, with whatever exit code."""

    restarts: int
    longest_up_s: Seconds
    succeeded: bool
    """Whether its last exit code was 0."""
    uses_servers: bool
    """Whether it depends on a server, or names one."""


class ServiceEnd(msgspec.Struct, omit_defaults=True):
    """An entry of `End.services`."""

    host: str = ""
    exits: int = 0
    """How often it exited by itself after the set-up, or failed permanently in it."""
    restarted: bool = False
    last_line: str = ""
    """Of the last of those exits: whether it was started again, and the line that is most likely to say why."""
    loop: RestartLoop | None = None


class End(msgspec.Struct):
    """The value of `end`, the last op: whether the run completed, and how many events came from each host."""

    complete: bool = True
    streams: dict[str, Stream] = {}
    reason: str | None = None
    impaired: dict[str, str] = msgspec.field(default_factory=dict, name="hindered")
    """Host -> a problem of the environment, such as a missing route, that kept its server from taking part."""
    disturbed: dict[str, str] = {}
    """Host -> how an instrument of ours changed what its server does."""
    own_errors: dict[str, str] = {}
    """Host -> the error with which one of Onethrone's own processes failed there."""
    impossible_faults: dict[str, str] = {}
    """Kind of fault -> why it was left out, where that showed only once the servers ran."""
    latency: dict[str, Any] = {}
    """Host -> what it measured of the run's `latency`.  The checkers do not use it."""
    services: dict[str, ServiceEnd] = {}
    """By name, what ran beside the servers (`checker.facts.services`)."""
    setup_s: Seconds = 0
    """How long servers ran before the time at which the history has their first reports."""
    setup_exits: dict[str, int] = {}
    """Host -> how often its server exited before it first joined, and was restarted.  The history leaves those out."""
    stopping_at: Count | None = None
    """The run time, in ns, at which the run began to stop its servers."""


UNSORTED_REPORTS = frozenset({"toggle", "complaint", "unreadable", "unmatched", "status", "ready", "symptom"})
"""The `f` of host ops that change no state, and so are not sorted."""
