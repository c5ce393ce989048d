"""Why a promise broke, as far as the history shows it: the sentences at the top of a violation.

    stepping-down   the faults that took the leader's quorum
    convergence     the servers that were not with the newest leader when the bound ran out, and their own reasons
    durability      when the first lost value was committed, what the server that lacks it did then, and the faults

They state what was recorded, and never change a verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.harness.report.faults import FaultRow
from onethrone.harness.report.formatting import timestamp, visible
from onethrone.harness.report.lanes import ESTABLISHED, Lane
from onethrone.nemesis.formatting import join_names

NAMED_MAX = 3
"""Maximum number of servers, and of faults, that a cause describes."""

Row = Mapping[str, Any]
"""A violation, as `broken.violations_of` makes it."""


@dataclass
class Causes:
    """What a run recorded.  The lanes are finished, and `end` is in nanoseconds."""

    lanes: Mapping[str, Lane]
    faults: Mapping[str, FaultRow]
    proofs: list[Op]
    end: int
    group: str | None = None
    """The group of the lanes.  They explain nothing that happened in another group."""

    def of(self, violation: Row) -> dict[str, Any]:
        """More fields for its row: `cause`, `who` to inspect, and when a lost value was `committed`."""
        found = {"cause": "", "who": violation["servers"], "committed": None}
        lanes = [self.lanes[host] for host in violation["servers"] if host in self.lanes]
        if lanes and violation["promise"] == "durability":
            found |= self._lost(violation, lanes[0])
        elif lanes and violation["since"] is not None and violation["time"] is not None:
            if violation["promise"] == "stepping-down":
                found |= self._no_quorum(violation, lanes)
            elif violation.get("group") == self.group:
                found |= self._no_leader(violation, lanes)
        return found | {"cause": visible(found["cause"])}

    def _in_force(self, at: int) -> str:
        spans = [(fault, *fault.possible(self.end)) for fault in self.faults.values() if fault.happened]
        named = [f"{fault.id} ({fault.briefly()})" for fault, since, until in spans if since <= at <= until]
        if len(named) > NAMED_MAX:
            named[NAMED_MAX:] = [plural(len(named) - NAMED_MAX, "more fault")]
        return join_names(named) if named else "no fault"

    def _no_quorum(self, violation: Row, lanes: list[Lane]) -> dict[str, Any]:
        faults = self._in_force(violation["since"])
        return {"cause": f"{lanes[0].host} lost its quorum under {faults}, and kept leading."}

    def _no_leader(self, violation: Row, lanes: list[Lane]) -> dict[str, Any]:
        states = {lane.host: lane.at(violation["time"]) for lane in lanes}
        leaders = [(state.epoch, host) for host, state in states.items() if state and state.state >= ESTABLISHED]
        if leaders:
            epoch, leader = max(leaders)
            joined = {leader} | {host for host, state in states.items() if state and state.follows(epoch)}
            lanes = [lane for lane in lanes if lane.host not in joined]
            if not lanes:
                return {}
            first = f"{join_names([lane.host for lane in lanes])} did not follow {leader}, the leader of epoch {epoch}."
        else:
            first = f"None of these servers was an established leader, under {self._in_force(violation['time'])}."
        each = [_attempts(lane, violation) for lane in lanes[:NAMED_MAX]]
        return {"cause": " ".join([first, *each]), "who": [lane.host for lane in lanes]}

    def _lost(self, violation: Row, lane: Lane) -> dict[str, Any]:
        """The proof of a loss is the ops that committed the values, and then the final read."""
        indexes = sorted(op["index"] for op in violation["ops"])
        first = next((op for op in self.proofs if op.index in indexes[:1]), None)
        if first is None or violation["code"] != "lost-write" or len(indexes) < 2:
            return {}
        what = (
            f"first lost value, {first.value}, was acknowledged" if first.f == "create" else "first lost value was read"
        )
        cause = (
            f"The {what} at {timestamp(first.time)}{f' through {first.server}' if first.server else ''}, "
            f"under {self._in_force(first.time)}."
        )
        if self.group is not None:  # the history does not say which group holds a value
            return {"cause": cause, "committed": first.time}
        cause += f" {lane.host} was {_state(lane, first.time)} then."
        later = (t for t in lane.transitions if t.time > first.time and (t.follows(t.epoch) or t.state >= ESTABLISHED))
        if (joined := next(later, None)) is not None:
            cause += f" From {timestamp(joined.time)} it was {_state(lane, joined.time)}."
        return {"cause": cause, "committed": first.time}


def _state(lane: Lane, at: int) -> str:
    state = lane.at(at)
    if state is None:
        return "in an unknown state"
    return state.role + (f" in epoch {state.epoch}" if state.epoch >= 0 and state.role != "LOOKING" else "")


def _attempts(lane: Lane, violation: Row) -> str:
    """How often a server gave up within the span of a violation, and why; or else the state that it stayed in."""
    reasons = Counter(
        lane.reason(after)
        for before, after in pairwise(lane.transitions)
        if violation["since"] <= after.time <= violation["until"]
        and after.role == "LOOKING"
        and before.role in ("FOLLOWING", "LEADING")
    )
    if reasons:
        reason = reasons.most_common(1)[0][0]
        did = f"went back to LOOKING {plural(reasons.total(), 'time')}"
        which = "most frequent reason" if len(reasons) > 1 else "reason"
    else:
        last = lane.at(violation["time"])
        reason = lane.reason(last) if last else ""
        did, which = f"was still {_state(lane, violation['time'])}", "last report"
    return f"{lane.host} {did}" + (f' ({which}: "{reason}").' if reason else ".")
