"""The referee on `mutual-exclusion`, `fencing-tokens` and `lease-expiry`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations, permutations

from tests.checker.referee.cluster import FOREVER, Interval, Value, earliest, latest
from tests.checker.referee.lease_case import Judgment, Leadership, LeaseCase, Suspect, number, window_start

LINE_DELAY = 200_000_000


@dataclass
class Overlap:
    since: int
    until: int
    leaderships: set[Leadership]
    announced: bool
    """Whether one of the two leaderships with which it began is."""


def overlaps(case: LeaseCase, hosts: tuple[str, str]) -> list[Overlap]:
    each = [
        Overlap(since, max(since + 1, min(one.lasted, two.lasted)), {one, two}, one.announced or two.announced)
        for one, two in combinations(case.leaderships, 2)
        if {one.host, two.host} == set(hosts) and one.begun < two.lasted and two.begun < one.lasted
        for since in [max(one.begun, two.begun)]
    ]
    joined: list[Overlap] = []
    for overlap in sorted(each, key=lambda overlap: (overlap.since, overlap.until)):
        if joined and joined[-1].leaderships & overlap.leaderships and overlap.since <= joined[-1].until + case.pace:
            joined[-1].until = max(joined[-1].until, overlap.until)
            joined[-1].leaderships |= overlap.leaderships
        else:
            joined.append(overlap)
    return joined


def long_overlaps(case: LeaseCase, hosts: tuple[str, str]) -> list[Overlap]:
    return [overlap for overlap in overlaps(case, hosts) if overlap.until - overlap.since > case.tolerance]


def may_take_turns(case: LeaseCase) -> bool:
    first_fault = min((op["time"] for op in case.steps), default=FOREVER)
    together = any(
        overlap.since < first_fault
        and not overlap.announced
        and (case.strict or not Suspect(case, hosts, overlap.since, overlap.until).is_excused())
        for hosts in combinations(case.candidates, 2)
        for overlap in long_overlaps(case, hosts)
    )
    resumed = case.acts_after_unclear_silences()
    unclear = [one for one in case.leaderships if one.acts[0] in resumed]
    return not case.probed and (together or any(one.begun < first_fault for one in unclear))


def has_late_act(case: LeaseCase) -> bool:
    for own, rival in permutations(() if case.probed else case.leaderships, 2):
        act = own.acts[-1]
        since, until = max(rival.begun, window_start(act)), earliest(act) - LINE_DELAY
        succeeds = rival.begun >= max(own.begun, window_start(act))
        if own.host != rival.host and since < until and (succeeds or rival.lasted > latest(act)):
            suspect = Suspect(case, (own.host, rival.host), since, until)
            if not suspect.is_excused() or suspect.is_only_slowed() or suspect.needs_an_unsized_clock():
                return True
            if case.strict and suspect.excuse() not in ("paused", "stalled"):
                return True
    return False


def mutual_exclusion(case: LeaseCase) -> Judgment:
    too_few_acts = bool(case.acts) and not any(leadership.lasted > leadership.begun for leadership in case.leaderships)
    judgment = Judgment(unknown=too_few_acts or bool(case.acts_after_unclear_silences()), tested=case.lead_moved)
    judgment.unknown |= has_late_act(case)
    takes_turns = may_take_turns(case)
    judgment.unknown |= takes_turns
    for hosts in combinations(case.candidates, 2):
        long = [overlap for overlap in long_overlaps(case, hosts) if overlap.announced or not takes_turns]
        suspects = [Suspect(case, hosts, overlap.since, overlap.until) for overlap in long]
        for n, suspect in enumerate(suspects):
            judge_overlap(suspect, suspects[:n], judgment)
    return judgment


def ends_long_chain(suspect: Suspect, earlier: list[Suspect]) -> bool:
    """Whether this overlap and those just before it, which only short stalls excuse, span too long a time."""
    case, since = suspect.case, suspect.since
    for other in reversed([other for other in earlier if other.is_stalled()]):
        if since > other.until + case.lease:
            break
        since = other.since
    return suspect.is_stalled() and suspect.until - since > case.tolerance + case.lease // 2


def judge_overlap(suspect: Suspect, earlier: list[Suspect], judgment: Judgment) -> None:
    case = suspect.case
    missing = case.is_missing_events(suspect.hosts)
    if case.strict or not suspect.is_excused():
        doubted = not case.strict and (suspect.is_in_doubt() or suspect.depends_on_the_lease())
        judgment.accuse("overlap", suspect.since, withdrawn=doubted or missing or case.after_a_lost_sync(suspect.until))
    elif missing or suspect.is_only_slowed() or suspect.needs_an_unsized_clock() or ends_long_chain(suspect, earlier):
        judgment.unknown = True
    else:
        judgment.limits.append((suspect.since, suspect.until, suspect.excuse()))


def is_merely_late(case: LeaseCase, leadership: Leadership) -> bool:
    first = leadership.acts[0]
    return any(
        not case.between(other.acts[-1], first, "lead", *([] if case.probed else ["started"]))
        for other in case.leaderships
        if (other.host, other.token) == (leadership.host, leadership.token)
        and case.place(other.acts[0]) < case.place(first)
    )


def token_violation(case: LeaseCase, leadership: Leadership) -> tuple[str, set[str]] | None:
    """Its code, and the hosts of the leaderships that show it."""
    earlier = case.leaderships[: case.leaderships.index(leadership)]
    if same := [other.host for other in earlier if other.host != leadership.host and other.token == leadership.token]:
        return "token-reused", {leadership.host, same[0]}
    asked = case.between(None, leadership.acts[0], "want", *([] if case.probed else ["started"]))
    greater = [
        other
        for other in case.leaderships
        if asked and other.token is not None and other.token > (leadership.token or 0)
        if other.begun < window_start(asked[-1])
    ]
    return ("token-decreased", {leadership.host, max(greater, key=lambda t: t.token or 0).host}) if greater else None


def fencing_tokens(case: LeaseCase) -> Judgment | None:
    with_tokens = [leadership for leadership in case.leaderships if leadership.token is not None]
    judgment = Judgment(tested=len({leadership.host for leadership in with_tokens}) > 1)
    for leadership in with_tokens:
        if is_merely_late(case, leadership):
            continue
        if violation := token_violation(case, leadership):
            lost = not case.strict and any(begin <= leadership.begun for begin, _ in case.data_losses)
            withdrawn = lost or case.is_missing_events(violation[1]) or case.after_a_lost_sync(leadership.begun)
            judgment.accuse(violation[0], leadership.begun, withdrawn=withdrawn)
        elif leadership.lasted - leadership.begun > case.tail:
            before = [other.token or 0 for other in with_tokens if other.begun < leadership.begun]
            judgment.unknown |= any(token > (leadership.token or 0) for token in before)
    return judgment if with_tokens else None


def cuts(case: LeaseCase, host: str) -> list[Interval]:
    return case.times_when(
        [
            bool(case.voters)
            and all(snapshot.faults.sure & {("drops", host, voter), ("drops", voter, host)} for voter in case.voters)
            for snapshot in case.snapshots
        ]
    )


def times_acted_until(acts: list[Value], end: float) -> Iterator[float]:
    yield from (window_start(act) for act in acts if latest(act) <= end)
    other = next((act for act in acts if latest(act) > end), None)
    if other is not None and number(other, "folded") and other is not acts[0]:
        yield min(end, window_start(other)) - 2 * number(other, "gap_ns") - 2 * other.get("time_error", 0)


def tests_expiry(case: LeaseCase, acts: list[Value], cut: Interval) -> bool:
    acts = sorted(acts, key=lambda act: act["time"])
    before = [n for n, act in enumerate(acts) if act["time"] <= cut[0]]
    if not before or cut[1] - cut[0] <= case.lease:
        return False
    last, *later = acts[before[-1] :]
    return bool(cut[0] - last["time"] <= case.lease or (later and number(later[0], "folded")))


def lease_expiry(case: LeaseCase) -> Judgment | None:
    judgment = Judgment(tested=False)
    for host in case.candidates:
        acts = case.reported([host], "act")
        for begin, end in cuts(case, host):
            judgment.tested |= tests_expiry(case, acts, (begin, end))
            expiry = begin + case.lease
            until = max(times_acted_until(acts, end), default=expiry)
            if until > expiry and not (suspect := Suspect(case, [host], expiry, until)).is_excused():
                withdrawn = case.assumed or case.is_missing_events([host]) or case.after_a_lost_sync(until)
                judgment.accuse("acted-after-expiry", expiry, withdrawn=withdrawn or suspect.is_in_doubt())
    return judgment if "lease-expiry" in (case.value.get("claimed") or ()) else None
