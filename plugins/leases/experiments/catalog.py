"""The experiments that a campaign tries, as schedules.

A *situation* gives one candidate a role, such as holder or successor. An experiment that only sets the situation up
shows which requests the candidate sends in it. Each of those is a *target*, at which the sweep injects every fault.

Every experiment ends with the same probe: all other candidates are killed, and the one that was hit has to lead.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from onethrone.harness.plan import written_schedule
from onethrone.nemesis.formatting import REQUEST_EVENT
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import REPORTER
from onethrone.plugins.leases.experiments.experiment import SeenRequest
from onethrone.plugins.leases.nemesis.break_requests import (
    DELAY_REPLY,
    ERROR,
    LOSE_REPLY,
    LOSE_REQUEST,
    BreakRequests,
)
from onethrone.plugins.leases.runs.experiment_suitability import FAULT_TYPES, SCENARIO

type FaultTable = dict[str, Any]
"""A fault as one would write it in a schedule file."""

WINNER, LEAVER = "winner of a free lock", "leaving holder"
SHORT, MEDIUM, LONG = 0.3, 1.25, 4.0
"""Fault lengths in leases: one that a holder survives, one that ends its lease, and one that outlasts most retries."""
PROBE_LEASES = 2.5
"""Enough to wait for the lock of a killed holder, and then to keep it for more than one lease."""
LONG_LEADERSHIP_LEASES = 12.0
"""A renewal that comes a little later each time only lets the lock expire after many leases."""
STEP_S = 0.1
"""Seconds between two steps that only have to be in order."""
START_S = 10.0
"""Seconds for which a restarted candidate is observed at least. A JVM on a busy machine needs several."""
SLACK_S = 3.0
"""Seconds by which a request may come later than when it was observed, at least."""
WITHIN_MAX_S = 60.0
"""The longest that a schedule's trigger can wait."""
NTH_MAX = 3
"""The first requests of a type often only prepare something, such as a script or a parent node."""
TYPES_MAX = 12
"""Maximum number of request types in one situation."""


class Disturbance(NamedTuple):
    """A way to disturb a candidate. `text` describes it, and `leases` is its length. `then` starts just after it."""

    text: str
    table: FaultTable
    leases: float
    then: Disturbance | None = None

    def __str__(self) -> str:
        text = self.text.format(length=f"{self.leases:g} leases")
        return f"{text}, and {self.then}" if self.then else text


def _one_request(text: str, how: str, leases: float = 0.5) -> Disturbance:
    return Disturbance(text, {"type": BreakRequests.name, "how": how, "count": 1}, leases)


def _all_requests(text: str, how: str, leases: float) -> Disturbance:
    return Disturbance(f"{text} for {{length}}", {"type": BreakRequests.name, "how": how}, leases)


def _plain(fault_type: str, leases: float) -> Disturbance:
    return Disturbance(f"{fault_type} for {{length}}", {"type": fault_type}, leases)


AT_REQUESTS = (
    _one_request("answer with an error", ERROR),
    _one_request("lose the reply", LOSE_REPLY),
    _all_requests("delay all replies", DELAY_REPLY, MEDIUM),
    _plain("refuse", MEDIUM),
    _plain("pause", MEDIUM),
    _all_requests("lose all replies", LOSE_REPLY, MEDIUM),
    _plain("stop", SHORT),
    _plain("refuse", LONG),
    _one_request("lose the request", LOSE_REQUEST),
    _one_request("delay the reply by {length}", DELAY_REPLY),
    _one_request("delay the reply by {length}", DELAY_REPLY, MEDIUM),
    _all_requests("answer with errors", ERROR, MEDIUM),
    _plain("refuse", SHORT),
    _all_requests("delay all replies", DELAY_REPLY, LONG),
)
"""The sweep tries each one at all targets before the next, so those that differ most from each other come first."""
LAST_REPLY_LATE = _one_request("delay the reply by {length}", DELAY_REPLY)._replace(
    then=_all_requests("lose all later requests", LOSE_REQUEST, 1.5)
)
"""A late reply does no harm while the next renewal corrects what the candidate has concluded from it."""
AT_ANY_TIME = (
    _plain("kill", MEDIUM),
    _plain("stop", MEDIUM),
    _plain("refuse", LONG),
    _plain("pause", LONG),
    *(_plain(fault_type, leases) for leases in (MEDIUM, SHORT) for fault_type in ("refuse", "pause")),
    _plain("kill", SHORT),
    _plain("stop", SHORT),
)
OUTAGES = (
    _plain("refuse", 1.0),
    _all_requests("delay all replies", DELAY_REPLY, 1.0),
    _all_requests("lose all replies", LOSE_REPLY, 1.0),
)
OUTAGE_LEASES = (0.8, 1.0, 1.2, 1.4, 1.6, 1.8, 2.0, LONG)
"""The lengths of a series of outages. A client races with itself if an outage ends just as a timeout does."""


class Experiment(NamedTuple):
    """One experiment. Its `name` is unique, and says what it does."""

    name: str
    schedule: Schedule

    @property
    def role(self) -> str:
        """The role or the position of the candidate that it disturbs."""
        return self.name.partition(":")[0]


class Situation(NamedTuple):
    """A role, and how a candidate gets into it.

    Attributes:
        role: The name of the role.
        hosts: The candidates that may get into it.
        setup: The faults that cause it. One without `for` keeps rivals down until the candidate has sent its request.
        begins_s: When the candidate gets into it.
        lasts_s: For how long its requests are observed.
    """

    role: str
    hosts: Sequence[str]
    setup: Sequence[FaultTable]
    begins_s: float
    lasts_s: float


class RequestTarget(NamedTuple):
    """The `nth` request of a type in a situation. It was seen `after_s` seconds into the situation."""

    situation: Situation
    request: SeenRequest
    nth: int
    after_s: float


class ExperimentCatalog:
    """Makes the experiments for these candidates, which are in the order of their queue, and one lease duration.

    It leaves out those that need other `fault_types` than the given ones, which must include `kill`.
    """

    def __init__(self, candidates: Sequence[str], lease_s: float, fault_types: Collection[str] = FAULT_TYPES) -> None:
        self._candidates, self._lease_s, self._fault_types = candidates, lease_s, fault_types
        holder, *waiters = candidates
        first, last, lease = waiters[0], waiters[-1], lease_s
        free_at_s = 1.5 * lease + 1  # lock services notice an expiry up to half a lease late
        rivals = [host for host in candidates if host != first]
        situations = (
            Situation("holder", [holder], [], STEP_S, 1.5 * lease),
            Situation("waiter", [first], [], STEP_S, 1.5 * lease),
            Situation(
                WINNER,
                [first],
                [_down("kill", rivals, STEP_S), _down("kill", [first], STEP_S, free_at_s)],
                free_at_s - STEP_S,
                max(lease, START_S),
            ),
            Situation("newcomer", [last], [_down("kill", [last], STEP_S, 4 * STEP_S)], 3 * STEP_S, START_S),
            Situation("successor", waiters, [_down("kill", [holder], 2 * STEP_S)], STEP_S, PROBE_LEASES * lease),
            Situation(LEAVER, [holder], [_down("stop", [holder], 2 * STEP_S, 1.0)], STEP_S, 1.0),
        )
        self.situations = [each for each in situations if all(fault["type"] in fault_types for fault in each.setup)]

    def _allowed(self, faults: Sequence[Disturbance]) -> list[Disturbance]:
        return [fault for fault in faults if fault.table["type"] in self._fault_types]

    def warm_up(self) -> Schedule:
        """Returns a schedule in which the first waiter gets the lock, and is then stopped gracefully."""
        holder, successor, *others = self._candidates
        faults = [_down("kill", others, STEP_S)] if others else []
        faults += [_down("stop", [holder], STEP_S)]
        faults += [{"type": "stop", "targets": successor, "after": "converged", "at": 1}]
        return self._schedule(faults, probe_leases=STEP_S)

    def observation(self, situation: Situation) -> Experiment:
        """Returns the experiment that shows the requests of a situation."""
        end_s = situation.begins_s + situation.lasts_s
        setup = [_until(fault, end_s) for fault in situation.setup]
        probe = self._probe(situation.hosts[0], end_s)
        return Experiment(f"{situation.role}: disturb no request", self._schedule([*setup, probe]))

    def targets(self, seen: Mapping[str, Sequence[SeenRequest]]) -> list[RequestTarget]:
        """Returns the targets, given the requests of each `observation` by its role."""
        targets: list[RequestTarget] = []
        repeated: set[tuple[str, bool]] = set()
        for situation in self.situations:
            for requests in list(_by_type(situation, seen.get(situation.role, ())).values())[:TYPES_MAX]:
                kind, last = (requests[0].name, requests[0].was_working), min(len(requests), NTH_MAX)
                if kind in repeated:
                    # An attempt that wins differs from the attempts that a waiter repeats, although it looks the same.
                    numbers = [1] if situation.role == WINNER and not requests[0].was_working else []
                elif situation.setup:
                    numbers = sorted({1, last})
                else:
                    numbers = [last]
                    repeated.add(kind)
                for nth in numbers:
                    request = requests[nth - 1]
                    targets.append(RequestTarget(situation, request, nth, request.at_s - situation.begins_s))
        return [target for target in targets if target.after_s < WITHIN_MAX_S]

    def sweep(self, targets: Sequence[RequestTarget]) -> list[Experiment]:
        """Returns an experiment for each fault at each target."""
        pairs = itertools.product(self._allowed((*AT_REQUESTS, LAST_REPLY_LATE)), targets)
        return [self._at_request(target, fault) for fault, target in pairs if _fits(fault, target)]

    def outage_series(self) -> list[Experiment]:
        """Returns experiments in which the holder, or every candidate, loses the lock service again and again.

        The candidates start only once for all those outages, and have to recover from each.
        """
        experiments = []
        positions = {"all candidates": ", ".join(self._candidates), "holder": "working"}
        for (position, targets), fault in itertools.product(positions.items(), self._allowed(OUTAGES)):
            outages = [
                fault.table
                | {"targets": targets, "after": "converged", "at": 1, "for": round(leases * self._lease_s, 3)}
                for leases in OUTAGE_LEASES
            ]
            outages[-1] |= {"id": "hit"}
            survivor = "@hit" if position == "holder" else self._candidates[0]
            name = f"{position}: {fault.text.format(length='longer and longer')}"
            experiments.append(Experiment(name, self._schedule([*outages, self._probe(survivor)])))
        return experiments

    def on_positions(self) -> list[Experiment]:
        """Returns an experiment for each fault on each position in the queue, and on all of them at once."""
        holder, *waiters = self._candidates
        positions = {"holder": [holder]} | {f"waiter {place}": [host] for place, host in enumerate(waiters, 1)}
        positions |= {"all waiters": waiters, "all candidates": list(self._candidates)}
        experiments = []
        for fault, (position, hosts) in itertools.product(self._allowed(AT_ANY_TIME), positions.items()):
            hit = self._table(fault, STEP_S) | {"targets": ", ".join(hosts)}
            schedule = self._schedule([hit, self._probe(hosts[0])])
            experiments.append(Experiment(f"{position}: {fault}", schedule))
        return experiments

    def long_leaderships(self) -> list[Experiment]:
        """Returns experiments in which the first holder, a successor, and a holder that lost its lock lead for long."""
        holder, successor = self._candidates[:2]
        cases = {"holder": [self._probe(holder)], "successor": [self._probe(successor)]}
        if "pause" in self._fault_types:
            loss = self._table(_plain("pause", LONG), STEP_S) | {"targets": holder}
            cases["former holder"] = [loss, self._probe(holder)]
        return [
            Experiment(f"{role}: lead for long", self._schedule(faults, LONG_LEADERSHIP_LEASES))
            for role, faults in cases.items()
        ]

    def with_second_faults(self, targets: Sequence[RequestTarget], seed: int) -> Iterator[Experiment]:
        """Yields random experiments without end. A second fault hits one of the requests that follow the first."""
        if not targets:
            return
        rng = random.Random(seed)
        for number in itertools.count(1):
            target, later = rng.choice(targets), rng.choice(targets)
            fault, second = (
                rng.choice([each for each in self._allowed(AT_REQUESTS) if _fits(each, at)])._replace(
                    leases=round(SHORT * (LONG / SHORT) ** rng.random(), 2)
                )
                for at in (target, later)
            )
            begins_s = target.situation.begins_s + target.after_s + rng.uniform(0, fault.leases * self._lease_s)
            when = {"event": REQUEST_EVENT + later.request.name, "within_s": min(2 * self._lease_s, WITHIN_MAX_S)}
            # Without a `server`, it hits whichever candidate sends the request first, which may be a rival.
            when |= {"server": rng.choice([", ".join(target.situation.hosts), "candidates"])}
            table = self._table(second, begins_s) | {"id": "second", "targets": REPORTER, "when": when}
            name, schedule = self._at_request(target, fault, [table])
            yield Experiment(f"{name}, then at {later.request.name}, {second} (no. {number})", schedule)

    def _at_request(self, target: RequestTarget, fault: Disturbance, more: Sequence[FaultTable] = ()) -> Experiment:
        situation = target.situation
        within_s = min(1.25 * target.after_s + max(self._lease_s, SLACK_S), WITHIN_MAX_S)
        when = {
            "event": REQUEST_EVENT + target.request.name,
            "server": ", ".join(situation.hosts),
            "nth": target.nth,
            "within_s": round(within_s, 3),
        }
        hit = self._table(fault, situation.begins_s) | {"targets": REPORTER, "when": when}
        if fault.then:
            then = {"id": "then", "targets": REPORTER, "when": when | {"after_ms": 1000 * STEP_S}}
            more = [self._table(fault.then, situation.begins_s) | then, *more]
        # Rivals are back while the fault lasts, so that they can take over.
        setup = [_until(each, situation.begins_s + target.after_s + 1) for each in situation.setup]
        request = target.request.name + (f" no. {target.nth}" if target.nth > 1 else "")
        schedule = self._schedule([*setup, hit, *more, self._probe("@hit")])
        return Experiment(f"{situation.role}: at {request}, {fault}", schedule)

    def _table(self, fault: Disturbance, at_s: float) -> FaultTable:
        return fault.table | {"id": "hit", "at": round(at_s, 3), "for": round(fault.leases * self._lease_s, 3)}

    def _probe(self, survivor: str, not_before_s: float = 0.0) -> FaultTable:
        probe: FaultTable = {"id": "probe", "type": "kill", "targets": f"candidates except {survivor}"}
        return probe | ({"at": round(not_before_s + STEP_S, 3)} if not_before_s else {"after": "converged", "at": 1})

    def _schedule(self, faults: Sequence[FaultTable], probe_leases: float = PROBE_LEASES) -> Schedule:
        tables = [fault | {"scenario": f"{SCENARIO}.1"} for fault in faults]
        schedule = written_schedule.complete(tables, len(self._candidates) + 1, seed=0)
        end_s = round(schedule.faults[-1].at_s + probe_leases * self._lease_s, 3)
        end_s = max(end_s, schedule.full_recovery_at_s)
        # The killed candidates have nothing more to show, and starting them is most of an experiment's cost.
        return msgspec.structs.replace(schedule, full_recovery_at_s=end_s, duration_s=end_s + STEP_S)


def _down(fault_type: str, hosts: Sequence[str], at_s: float, for_s: float | None = None) -> FaultTable:
    return {"type": fault_type, "targets": ", ".join(hosts), "at": at_s} | ({"for": for_s} if for_s else {})


def _until(fault: FaultTable, end_s: float) -> FaultTable:
    """Returns the fault with this end, unless it has a length of its own."""
    return {"for": round(end_s - fault["at"], 3)} | fault


def _by_type(situation: Situation, seen: Sequence[SeenRequest]) -> dict[str, list[SeenRequest]]:
    """Returns a situation's requests by type. Of several candidates, it takes the one that sent the type first."""
    end_s = situation.begins_s + situation.lasts_s
    by_type: dict[str, list[SeenRequest]] = {}
    for request in seen:
        if request.host in situation.hosts and situation.begins_s <= request.at_s < end_s:
            same = by_type.setdefault(request.name, [])
            if not same or same[0].host == request.host:
                same.append(request)
    return by_type


def _fits(fault: Disturbance, target: RequestTarget) -> bool:
    """Returns False if the fault is impossible or pointless at this request."""
    if fault is LAST_REPLY_LATE:  # only a reply that grants or renews the lock starts a deadline
        return target.situation.role == WINNER or (target.request.was_working and target.situation.role != LEAVER)
    if fault.table.get("how") == ERROR:
        return target.request.can_fail
    return target.situation.role != LEAVER or fault.table["type"] not in ("stop", "pause")
