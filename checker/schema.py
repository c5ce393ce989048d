"""The values of ops, as types: the tables of `docs/history.md` in Python.

`checker.parsing` turns the values of a file into them.  Fields that are not named here are for people and reports.
"""

from __future__ import annotations

from functools import cached_property
from typing import Annotated, Any, Literal

import msgspec

from onethrone.checker.effects import Effects
from onethrone.checker.quorums import Quorum

SCHEMA = 1

Role = Literal["LOOKING", "FOLLOWING", "LEADING", "OBSERVING"]
ServerPhase = Literal["election", "discovery", "synchronization", "broadcast"]
Count = Annotated[int, msgspec.Meta(ge=0)]
"""An epoch, an interval, a weight: never negative."""
BOUND_MAX_S = 10**9
Bound = Annotated[float, msgspec.Meta(ge=0, le=BOUND_MAX_S)]
"""Seconds, at most 30 years: beyond that the nanoseconds of a violation leave 64 bits."""

BOOT_S = 15.0
"""The bound for booting in a history that states none."""
DETECTION_S = 1.0
"""The detection time in a history that states none, and has no settings to derive it from."""

NO_HOSTS = ("controller", "nemesis")
"""Names of processes that are not hosts."""


class InvalidValue(Exception):
    """The value of an op is not what its `f` requires; the message names the field."""

    index = -1
    """The index of the op, where a promise raised it: the op has left the hands of `checker.dispatch` by then."""


class ServerEntry(msgspec.Struct):
    """A host's server in the ensemble."""

    sid: int
    role: Literal["participant", "observer"] = "participant"
    system: str = ""
    """What runs there, where the servers are not all of one system."""


class QuorumRule(msgspec.Struct):
    """`groups`: group name -> sids; `weights`: sid -> weight, 1 where none is given."""

    kind: Literal["majority", "hierarchical"]
    groups: dict[str, list[int]] = {}
    weights: dict[str, Count] = {}


class EnsembleSettings(msgspec.Struct):
    """What a bound is made of that the run does not state: limits in ticks, as in zoo.cfg.  0 is not stated."""

    tick_ms: Count = 0
    init_limit: Count = 0
    sync_limit: Count = 0
    max_notification_interval_ms: Count = 60_000


class Bounds(msgspec.Struct):
    """Bounds in seconds.  A null one follows from the settings, as in histories of version 0.1."""

    convergence_s: Bound | None = None
    stepping_down_s: Bound | None = None
    boot_s: Bound | None = None
    """From a server's start to its first report."""
    detection_s: Bound | None = None
    """The shortest silence that can trip the system's failure detector."""


class RunOp(msgspec.Struct, dict=True):
    """f `run`, the first op: what ran."""

    ensemble: dict[str, ServerEntry]
    settings: EnsembleSettings
    name: str = ""
    seed: int | str | None = None
    system: str = ""
    quorum: QuorumRule = msgspec.field(default_factory=lambda: QuorumRule("majority"))
    bounds: Bounds = msgspec.field(default_factory=Bounds)
    groups: dict[str, list[str]] | None = None
    """Group -> its members; None: the run has one group, which has no name."""
    unjudged: list[str] = []
    """Promises, by their names of today, that the system does not report enough for."""
    lease_s: Bound | None = None
    """The run gives a host up when it has heard nothing of it for two leases."""
    complete_reports: bool | None = None
    """False: a server may change its state without a report, so an accusation needs a second witness."""
    reports_from: str | None = None
    """The patterns or the log layout that the reports come from, in words."""
    schema: int = SCHEMA

    @property
    def boot_ns(self) -> int:
        return round((BOOT_S if self.bounds.boot_s is None else self.bounds.boot_s) * 1e9)

    @property
    def detection_ns(self) -> int:
        if self.bounds.detection_s is not None:
            return round(self.bounds.detection_s * 1e9)
        return self.settings.sync_limit * self.settings.tick_ms * 1_000_000 or round(DETECTION_S * 1e9)

    @property
    def voters(self) -> list[str]:
        """The hosts of the participants, in the order of their sids."""
        return sorted((h for h, s in self.ensemble.items() if s.role == "participant"), key=self.sid)

    @cached_property
    def effects(self) -> Effects:
        """What faults can do to the hosts."""
        return Effects(self.ensemble)

    def of_group(self, group: str) -> RunOp:
        """The run as the members of this group have it: they vote, by majority, and nobody else does."""
        members = (self.groups or {})[group]
        ensemble = {
            host: ServerEntry(server.sid, "participant" if host in members else "observer")
            for host, server in self.ensemble.items()
        }
        run = msgspec.structs.replace(self, ensemble=ensemble, quorum=QuorumRule("majority"), groups=None)
        run.effects = self.effects  # that of the fault ops, which all groups share
        return run

    def sid(self, host: str) -> int:
        return self.ensemble[host].sid

    def host(self, sid: int | None) -> str:
        """The host of `sid`, or `server SID` if it is not in the ensemble."""
        return next((h for h, s in self.ensemble.items() if s.sid == sid), f"server {sid}")

    def quorums(self) -> Quorum:
        weights = {int(sid): weight for sid, weight in self.quorum.weights.items()}
        groups = self.quorum.groups.values() if self.quorum.kind == "hierarchical" else ()
        return Quorum({self.sid(h) for h in self.voters}, groups, weights)


PHASES_OF_0_1 = {"core": "majority", "all": "everyone"}
"""The acts of the end as release 0.1 named them in its histories."""


class Phase(msgspec.Struct):
    """f `phase`: the run's own phase; `majority` and `everyone` are the two acts of its end."""

    phase: Literal["calm", "storm", "majority", "everyone", "end", "core", "all"]

    def __post_init__(self) -> None:
        self.phase = PHASES_OF_0_1.get(self.phase, self.phase)  # type: ignore[assignment]


class Granted(msgspec.Struct, gc=False):
    """The vote that makes a leader: the epoch that a server granted last, and the sid to which it did."""

    epoch: Count
    to: int | Literal["nobody"]


class GroupOp(msgspec.Struct):
    """f `group`: a group that was made while the run went on."""

    group: str
    members: list[str]


class CastVote(msgspec.Struct, gc=False):
    """What a leader says of one vote for it.  A field that is not as expected says nothing."""

    leader: Any = None
    round: Any = None
    state: Any = None


class Proof(msgspec.Struct, gc=False):
    """The `evidence` of a leader.  Sids are a list, or the keys of an object."""

    votes: list[int] | dict[int, CastVote] | None = None
    epoch_acks: list[int] | dict[int, Any] | None = None
    """By sid: its current epoch and last zxid."""
    newleader_acks: list[int] | dict[int, Any] | None = None
    own: Any = None
    """Its own current epoch and last zxid when it was elected."""


class State(msgspec.Struct, gc=False, kw_only=True):
    """f `state`: a server's state after a transition.  Null: the system does not report it.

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
    evidence: Proof | None = None
    """A leader's; that of other servers is dropped, since ops that wait for their order fill the memory."""
    granted: Granted | None = None

    @property
    def is_established(self) -> bool:
        """Whether it leads, and a quorum has acknowledged its epoch."""
        return self.established is True and self.role == "LEADING"

    @property
    def is_silent(self) -> bool:
        """Whether it says LEADING, and nothing of whether its epoch was acknowledged."""
        return self.role == "LEADING" and self.established is None and self.phase not in ("election", "discovery")


class StatusAnswer(msgspec.Struct):
    """f `status`: what a server answered when the controller asked it.  A second witness, and no report."""

    role: Role
    leader: int | None = None
    epoch: Count | None = None
    group: str | None = None


class Started(msgspec.Struct):
    """f `started`: the server's process runs."""

    sid: int | None = None
    pid: int | None = None
    accepted_epoch: Count | None = None
    current_epoch: Count | None = None


class Stopped(msgspec.Struct):
    """f `stopped`: the server's process is gone."""

    how: str | None = None
    code: int | None = None


class OnDisk(msgspec.Struct, gc=False):
    """f `stored`: what the server's disk held when the host's injector read it."""

    sid: int | None = None
    group: str | None = None
    accepted_epoch: Count | None = None
    current_epoch: Count | None = None
    granted: Granted | None = None


class Healed(msgspec.Struct):
    """f `healed`: the injector undid faults by itself, without its controller.  Null: all of them."""

    faults: list[str] | None = None


class Starved(msgspec.Struct):
    """f `starved`: from now on the host's processes do not get the processor when they need it."""

    late_ns: Annotated[int, msgspec.Meta(ge=0, le=BOUND_MAX_S * 10**9)] | None = None
    stood_still: bool | None = None


class Recovered(msgspec.Struct):
    """f `recovered`: they get it again, and have had it for a while."""

    longest_ns: Annotated[int, msgspec.Meta(ge=0, le=BOUND_MAX_S * 10**9)] | None = None


class FaultOp(msgspec.Struct, gc=False):
    """A nemesis op: a fault waits for an event, begins, changes (a flap's toggle) or ends."""

    fault: str
    step: Literal["arm", "start", "change", "stop"]
    hosts: list[str] = []
    effects: list[dict[str, Any]] | None = None
    runs_ordinarily: bool | None = None
    forgets: bool | None = None
    evidence: dict[str, Any] | None = None
    after: int = msgspec.field(default=0, name="*after")
    """The fault's effects after this step, as a set of the run's `effects`."""
    listed: bool = msgspec.field(default=False, name="*listed")
    """The op listed its effects."""
    shown: bool = msgspec.field(default=False, name="*shown")
    """The op had evidence.  Effects and evidence themselves are not kept."""


class Stream(msgspec.Struct):
    """The events that a host wrote, and those of them that arrived; null: nobody knows."""

    sent: Count | None = None
    received: Count | None = None


class End(msgspec.Struct):
    """f `end`, the last op: the run is over, and how many events came from each host."""

    complete: bool = True
    streams: dict[str, Stream] = {}
    reason: str | None = None
    hindered: dict[str, str] = {}
    """Host -> what kept its server from taking part that is no fault of the run and none of the server."""


EVERY: tuple[type, ...] = (Phase, End, State, Started, Stopped, OnDisk, Healed, Starved, Recovered, FaultOp)
"""The types of the values of all ops but `run` and those of clients."""

FOR_REPORTS = frozenset({"toggle", "complaint", "unreadable", "status"})
"""Ops of hosts that are not sorted: the toggles of a flapping link, what a server says is wrong, lines that could not
be used (`checker.inconclusive` counts them), and the answers of `checker.cross_check`."""
