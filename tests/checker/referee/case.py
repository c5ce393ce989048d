"""What the referee knows of a run, or of one of its groups, before it judges any promise."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cached_property
from itertools import accumulate, takewhile

from tests.checker.referee.cluster import (
    FOREVER,
    REPORTS,
    Ensemble,
    Interval,
    Period,
    Snapshot,
    Value,
    earliest,
    effects_of,
    fields_of,
    is_client,
    is_established,
    latest,
    periods,
    snapshots,
)
from tests.checker.referee.members import Members
from tests.checker.referee.names import Names

VALID, INVALID, UNKNOWN = "valid", "invalid", "unknown"
NOT_JUDGED = "not judged"
NOT_TESTED = "not tested"
"""Unknown, and for no other reason."""
DAMAGE_OR_BUG = "invalid or unknown"
"""Broken only after a data fault.  The referee does not decide whether the fault explains it."""

TAIL_S = 30.0


def groups_of(ops: list[Value]) -> dict[str, list[str]] | None:
    """The members of each group, also of those that were made later; None: the run has one, without a name."""
    groups = ops[0]["value"].get("groups")
    created = [op["value"] for op in ops if op["process"] == "controller" and op["f"] == "group"]
    return None if groups is None else {**groups, **{value["group"]: value["members"] for value in created}}


class Case:
    """`ordered`, `late`: the sorted ops of the history, and the hosts whose reports were late."""

    def __init__(self, ops: list[Value], ordered: list[Value], late: set[str], group: str | None = None) -> None:
        self.ops = ops
        self.late = late
        self.group = group
        self.groups = groups_of(ops)
        self.value: Value = ops[0]["value"]
        if group is not None and self.groups is not None:
            members = self.groups[group]
            ensemble = {
                host: {"sid": about["sid"], "role": "participant" if host in members else "observer"}
                for host, about in self.value["ensemble"].items()
            }
            self.value = {**self.value, "ensemble": ensemble, "quorum": None}
        self.ensemble = Ensemble.of(self.value)
        """With the roles at the start."""
        self.sorted = [
            op for op in ordered if op["f"] not in ("state", "stored") or fields_of(op).get("group") == group
        ]
        ends = [fields_of(op) for op in ops if op["process"] == "controller" and op["f"] == "end"]
        self.end = ends[-1] if ends else None
        self.lines_missing = [op["index"] for op in ops] != list(range(len(ops)))

    @cached_property
    def snapshots(self) -> list[Snapshot]:
        """One after each sorted op."""
        return snapshots(self.sorted, self.ensemble, Members.of(self.value))

    @cached_property
    def places(self) -> dict[int, int]:
        return {op["index"]: n for n, op in enumerate(self.sorted)}

    def ensemble_at(self, op: Value) -> Ensemble:
        return self.snapshots[self.places[op["index"]]].ensemble

    @property
    def members(self) -> Members:
        """At the end."""
        return self.snapshots[-1].members

    @cached_property
    def ever_voters(self) -> set[str]:
        return {host for host, role in self.members.ever if role == "voter"}

    def changes_roles(self, n: int) -> bool:
        return self.snapshots[n].roles != self.snapshots[n - 1].roles

    def decides(self, n: int) -> bool:
        return n > 0 and len({len(one.members.those("decided")) for one in self.snapshots[n - 1 : n + 1]}) > 1

    def was_outsider(self, host: str, time: float) -> bool:
        greatest = accumulate((op["time"] for op in self.sorted), max)
        until = [snapshot for now, snapshot in zip(greatest, self.snapshots, strict=True) if now <= time]
        return host in (until or self.snapshots[:1])[-1].roles.outsiders

    def after_a_contradiction(self, time: float) -> bool:
        members, invokes = self.members, list(self.members.contradicted)
        if members.are_disputed and not members.those("undecided"):
            invokes += [change.invoke for change in members.changes.values()]
        return any(invoke["time"] <= time for invoke in invokes)

    def has_unknown_voters(self, time: float) -> bool:
        """Whether a violation at this time that rests on the quorums of one instant is withdrawn."""
        error = max(op.get("time_error", 0) for op in self.sorted)
        voters = [(snapshot.roles.voters, snapshot.roles.sure) for snapshot in self.snapshots]
        changes = [op["time"] for n, op in enumerate(self.sorted) if n and voters[n] != voters[n - 1]]
        return self.after_a_contradiction(time) or any(abs(change - time) < error for change in changes)

    @cached_property
    def periods(self) -> list[Period]:
        """Those in which a host was starved."""
        return [period for host in self.ensemble.sids for period in periods(self.sorted, host)]

    def starved_after(self, n: int) -> set[str]:
        """The hosts that are starved after the sorted op at place n."""
        return {period.host for period in self.periods if period.first <= n < period.over}

    def stalled_after(self, n: int) -> set[str]:
        """Those of them whose period began with a `late_ns` of at least the detection time."""
        late = {
            p.host: (self.sorted[p.first].get("value") or {}).get("late_ns")
            for p in self.periods
            if p.first <= n < p.over
        }
        return {host for host, late_ns in late.items() if late_ns is not None and late_ns >= self.detection}

    def is_stall(self, period: Period) -> bool:
        return period.delay >= self.detection

    @cached_property
    def detection(self) -> float:
        return round(self.ensemble.detection_s * 1e9)

    @cached_property
    def names(self) -> Names:
        return Names(self.sorted, self.value, self.ensemble)

    def grown(self, bound: float, hosts: Collection[str], time: Interval) -> float:
        """A bound, the most that the small faults of some instant of this time can add, and the hosts' allowance."""
        begins = list(accumulate((op["time"] for op in self.sorted), max))
        added = [0.0]
        for snapshot, begin, end in zip(self.snapshots, begins, [*begins[1:], FOREVER], strict=True):
            if snapshot.faults.small and begin <= time[1] and time[0] < end:
                most = {name: max(size[name] for size in snapshot.faults.small) for name in snapshot.faults.small[0]}
                added.append(round(1e9 * (most["loss"] > 0) + 20e9 * most["delay_s"] + most["drift"] * bound))
        return bound + max(added) + self.names.allowance(hosts, time)

    @cached_property
    def reported_by(self) -> dict[str, list[Value]]:
        """By host: its `state`, `started`, `stopped` and `stored`, in their order."""
        collected: dict[str, list[Value]] = {host: [] for host in self.ensemble.sids}
        for op in self.sorted:
            if op["process"] in collected and op["f"] in (*REPORTS, "stored"):
                collected[op["process"]].append(op)
        return collected

    @cached_property
    def reports(self) -> dict[str, list[Value]]:
        """The same without `stored`: what the servers themselves say."""
        return {host: [op for op in ops if op["f"] != "stored"] for host, ops in self.reported_by.items()}

    @cached_property
    def events_missing(self) -> set[str]:
        """The hosts of which events are missing."""
        unreadable = {
            op["process"] for op in self.ops if op["f"] == "unreadable" and op["process"] in self.ensemble.sids
        }
        if self.end is None:
            return unreadable
        streams = self.end.get("streams") or {}
        unused = {host for host in self.ensemble.spares if not self.reports[host] and not streams.get(host)}
        counts = {host: streams.get(host) or {} for host in self.ensemble.sids.keys() - unused}
        return unreadable | {
            host
            for host, count in counts.items()
            if None in (count.get("sent"), count.get("received")) or count["sent"] != count["received"]
        }

    @property
    def tail_s(self) -> float:
        """What the end of a history that was cut does not prove."""
        lease_s = self.value.get("lease_s")
        return TAIL_S if lease_s is None else 2 * float(lease_s) + 10

    @property
    def hindered(self) -> set[str]:
        """The hosts that something kept from taking part."""
        return set((self.end or {}).get("hindered") or ()) & set(self.ensemble.sids)

    def after_a_service_exit(self, time: float) -> bool:
        """Whether a service may be why a server missed a bound or crashed at this time."""
        return any(
            (op["process"], op["f"]) == ("controller", "service-exited") and op["time"] <= time + 5e9 for op in self.ops
        )

    def bound(self, name: str, ticks: int, more_ms: int) -> float:
        """A bound in nanoseconds."""
        stated = (self.value.get("bounds") or {}).get(name)
        if stated is not None:
            return float(round(stated * 10**9))
        return float((ticks * self.value["settings"].get("tick_ms", 0) + more_ms) * 10**6)

    def known_until(self) -> float:
        """The time up to which silence means something."""
        return float("inf") if self.end is not None else float(self.ops[-1]["time"] - round(self.tail_s * 1e9))

    def bounds_end(self) -> float:
        """The time up to which bounds run."""
        at_end = [op for op, snapshot in zip(self.sorted, self.snapshots, strict=True) if snapshot.phase == "end"]
        stops = [op["time"] for op in at_end if op["f"] == "stopped" and fields_of(op).get("asked") == "stop"]
        if at_end and self.end and self.end.get("stopping_at"):
            stops.append(max(at_end[0]["time"], self.end["stopping_at"]))
        return float(min([self.known_until(), *stops]))

    def was_led(self) -> bool:
        """Whether anybody ever reported to be an established leader."""
        return any(op["f"] == "state" and is_established(op["value"]) for ops in self.reports.values() for op in ops)

    def was_always_starved(self) -> bool:
        """Whether every voter's host was starved at some time, and no voter was ever healthy on a host that was not."""
        voters = set(self.ensemble.voters)
        return {period.host for period in self.periods} >= voters and not any(
            snapshot.situation.healthy & set(snapshot.roles.voters) - self.starved_after(n)
            for n, snapshot in enumerate(self.snapshots)
        )

    @cached_property
    def is_written(self) -> bool:
        """Whether clients write to this group."""
        before_phases = takewhile(lambda op: (op["process"], op["f"]) != ("controller", "phase"), self.ops)
        created = [op["value"]["group"] for op in before_phases if (op["process"], op["f"]) == ("controller", "group")]
        return bool(self.group == [None, *(self.value.get("groups") or ()), *created][-1])

    @cached_property
    def acknowledged(self) -> list[int]:
        """The times at which this group acknowledged writes."""
        oks = [op for op in self.ops if is_client(op) and (op["f"], op["type"]) == ("create", "ok")]
        return list(accumulate((op["time"] for op in oks), max)) if self.is_written else []

    def wrote_soon_after(self, time: float) -> bool:
        return any(time <= acknowledged <= time + self.detection for acknowledged in self.acknowledged)

    # What is missing must not accuse

    def silent_hosts(self) -> set[str]:
        """The hosts of which reports may be missing, for whatever reason."""
        return set(self.ensemble.sids) if self.lines_missing or self.late else self.events_missing

    @cached_property
    def lost_syncs(self) -> list[Value]:
        """The ops from which on a disk may have lied."""
        starts = [op for op in self.sorted if op["process"] == "nemesis" and op["value"]["step"] == "start"]
        collected = []
        for n, op in enumerate(starts):
            answers = [later["type"] for later in starts[n + 1 :] if later["value"]["fault"] == op["value"]["fault"]]
            failed = op["type"] == "fail" or (op["type"] == "invoke" and answers[:1] == ["fail"])
            if op["value"].get("forgets") and not failed:
                collected.append(op)
        return collected

    def after_a_lost_sync(self, time: float, proof: Sequence[Value] = ()) -> bool:
        return any(
            time >= lost_sync["time"] or any(op["index"] > lost_sync["index"] for op in proof)
            for lost_sync in self.lost_syncs
        )

    # Data faults

    def changes_recovering(self, n: int) -> bool:
        """Whether the op at place n is a state with which a server rejoins after a data fault, or drops out."""
        return (
            self.sorted[n]["f"] == "state"
            and self.snapshots[n].data.recovering != self.snapshots[n - 1].data.recovering
        )

    @cached_property
    def data_changes(self) -> list[tuple[str, Value, Value]]:
        """Each change of a server's data: its host, and the first and the last op between which it happened."""
        changes: list[tuple[str, Value, Value]] = []
        steps = [op for op in self.ops if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
        never: Value = {"index": len(self.ops), "time": 2**62}
        for n, first in enumerate(steps):
            if (first["type"], first["value"]["step"]) != ("invoke", "start"):
                continue
            rest = [op for op in steps[n + 1 :] if op["value"]["fault"] == first["value"]["fault"]]
            answer: Value = rest[0] if rest else never | {"type": "info"}
            stop = next((op for op in rest if (op["type"], op["value"]["step"]) == ("ok", "stop")), never)
            for kind, *of in effects_of(first["value"]) or ():
                if kind == "data" and answer["type"] != "fail":
                    exits = [
                        op
                        for op in self.ops[answer["index"] : stop["index"]]
                        if (op["process"], op["f"]) == (of[0], "stopped")
                    ]
                    last = max([answer, *exits], key=latest) if answer["type"] == "ok" else stop
                    changes.append((of[0], first, last))
        repairs = [op for op in self.ops if op["f"] == "repaired"]
        return changes + [
            (op["process"], op, op)
            for op in repairs
            if any(host == op["process"] and first["index"] < op["index"] for host, first, _ in changes)
        ]

    def was_forgotten(self, proof: Sequence[Value]) -> bool:
        """Whether these reports of one server lie on both sides of a change of its data."""
        return any(
            {op["process"] for op in proof} == {host}
            and any(latest(op) >= earliest(first) or op["index"] > first["index"] for op in proof)
            and any(earliest(op) <= latest(last) or op["index"] < last["index"] for op in proof)
            for host, first, last in self.data_changes
        )

    def unless_damage(self, verdict: str, times: Sequence[float]) -> str:
        """Leaves an accusation open if each of its violations, at these times, came after a data fault began."""
        began = min((first["time"] for _, first, _ in self.data_changes), default=float("inf"))
        began -= 2 * max(op.get("time_error", 0) for op in self.ops)
        return DAMAGE_OR_BUG if verdict == INVALID and min(times) >= began else verdict

    def of_proofs(self, proofs: Sequence[Sequence[Value]], *, unknown: bool, own: bool = False) -> str:
        """The verdict on violations, each a list of ops whose first has its time; `unknown`: there are reasons.

        `own`: they are about what one server remembers or shows, for which only its own forgetting is an excuse.
        """
        standing = [proof for proof in proofs if not self.after_a_lost_sync(proof[0]["time"], proof)]
        if standing:
            return INVALID if own else self.unless_damage(INVALID, [max(map(latest, proof)) for proof in standing])
        return UNKNOWN if unknown or proofs else VALID

    def of_quorums(self, proofs: Sequence[Sequence[Value]], *, unknown: bool, own: bool = False) -> str:
        """As `of_proofs`, where the violations rest on who voted at their time."""
        sure = [proof for proof in proofs if not self.has_unknown_voters(proof[0]["time"])]
        return self.of_proofs(sure, unknown=unknown or bool(proofs), own=own)

    def of_time(self, ran_out: Sequence[float], *, unknown: bool, tested: bool) -> str:
        """The verdict on bounds that ran out at these times.  That rests on what all voters reported."""
        all_reported = not (self.silent_hosts() | self.hindered) & self.ever_voters
        if all_reported and not all(
            self.after_a_lost_sync(time) or self.after_a_service_exit(time) or self.after_a_contradiction(time)
            for time in ran_out
        ):
            return INVALID
        return UNKNOWN if unknown or ran_out else VALID if tested else NOT_TESTED

    def of_order(self, proofs: Sequence[Sequence[Value]], *, unknown: bool = False, own: bool = True) -> str:
        """As `of_proofs`, where two reports of one host prove something by their order alone."""
        sure = [ops for ops in proofs if not any([op["process"] for op in ops] == [host] * 2 for host in self.late)]
        doubted = len(sure) < len(proofs) or any(self.after_a_lost_sync(ops[0]["time"], ops) for ops in sure)
        return self.of_proofs(
            [ops for ops in sure if not (own and self.was_forgotten(ops))], unknown=unknown or doubted, own=own
        )
