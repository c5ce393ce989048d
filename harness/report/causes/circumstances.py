"""The one rule that adds faults, new leaders and a repeated error to the proof of a violation.

The faults are those that hit the servers of the proof's scope, or their links, in its time.  A story states them as
events, and claims no cause.  If there are too many, it prefers them in this order, and counts the rest:

1.  One that the checker names, or the last that took a server down before a report that had forgotten something.
2.  One that was in force when the harm began or ended, or that ended a leadership (`changes.losses`).
3.  Any other, the nearest to the harm first.

A fault that only slows things down is *mild*, unless the checker names it, it lasted for the whole of a wait that was
too long, or it hit the disk of a server that went down meanwhile.  Mild faults are only counted if there is another.
If there is none, the last other ones before the scope are shown too.  In a run that `shrink` made, every fault belongs
to the story.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise, zip_longest

from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.timeline import InjectedFault
from onethrone.harness.report.causes.lines import (
    LINES_MAX,
    Diagnosis,
    ExplanationLine,
    Scope,
    change_line,
    elected_line,
    fault_clause,
    in_quotes,
    subjects,
)
from onethrone.harness.report.causes.record import SLACK_NS, Error, Group, Regression
from onethrone.harness.report.changes.losses import LossFinder
from onethrone.harness.report.fault_index import is_graceful
from onethrone.harness.report.faults import affected_hosts, fault_noun, style
from onethrone.harness.report.formatting import as_dict, timestamp
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.formatting import join_names

PROOF_LINES = 2
"""Number of the proof's lines that no fault displaces."""
EARLIER_MAX = 2
REPEATS_MIN = 3
ERROR_MAX = 140
LEADERSHIPS_MAX = 20
"""Maximum number of leaderships in a scope whose end is looked into."""

_MILD = {"clock", "disk", "cpu", "degraded"}


def add_to(proof: Diagnosis, scope: Scope, group: Group, violation: Violation) -> Diagnosis:
    """The proof with its circumstances, cut to `LINES_MAX` lines."""
    regressions = group.regressions(scope.since, scope.until + SLACK_NS) if violation.since is None else []
    regressions = [each for each in regressions if scope.hosts[1:] or each.after.host in scope.hosts]
    faults, mild = _ranked(group, violation, proof.moment, scope, regressions)
    is_calm = not (faults or mild) and group.run.faults_known and bool(scope.hosts)
    if not faults:
        before, _ = _ranked(group, violation, proof.moment, scope._replace(since=group.unrest_before(scope.since)), [])
        faults, mild = [*mild, *before[:EARLIER_MAX]], []
    alike: defaultdict[str, list[InjectedFault]] = defaultdict(list)
    for fault in faults:
        alike[fault_clause(fault) + fault.type].append(fault)
    own = [line for line in proof.lines if line]
    room = LINES_MAX - min(len(own), PROOF_LINES) - (len(own) > PROOF_LINES and not group.record.is_shrunk)
    shown, hidden = list(alike.values())[:room], list(alike.values())[room:]
    leaders = [elected_line(group, each) for each in _leaderships(group, scope)[::-1] if each.since >= scope.since]
    is_about_them = violation.group or group.has_one_leader
    leaders = [line for line in leaders if is_about_them and line.op not in {other.op for other in own}]
    lines = [
        *own[:PROOF_LINES],
        *(_fault_line(group, each, regressions, proof.moment[0]) for each in shown),
        *own[PROOF_LINES:],
        *leaders[:2],
    ]
    forgotten = "" if violation.guarantee in ("epochs", "stored", "votes") else _forgotten(group, regressions)
    sentences = [proof.why, forgotten, _repeated_error(group, violation, scope, faults)]
    sentences.append(_not_shown([*(fault for each in hidden for fault in each), *mild]))
    if is_calm:
        hosts = "these servers" if scope.hosts[1:] else scope.hosts[0]
        sentences.append(f"No fault affected {hosts} at the time{'; the faults listed came earlier' if faults else ''}")
    names = [fault.id for each in shown for fault in each]
    return proof._replace(why=". ".join(filter(None, sentences)), lines=lines[:LINES_MAX], faults=names)


# ---- faults ----------------------------------------------------------------------------------------------------------


def _ranked(
    group: Group, violation: Violation, moment: tuple[int, int], scope: Scope, regressions: Sequence[Regression]
) -> tuple[list[InjectedFault], list[InjectedFault]]:
    """The faults of a scope, the most important first: those that are not mild, and the others."""
    until, falls = group.timeline.until, set(_falls(group, scope))
    earlier = [one for one in group.timeline.faults.values() if one.happened and one.took_effect <= violation.time]
    restarts = ([fault for fault in earlier if _is_between(group, fault, each)] for each in regressions)
    named = _named(violation) | {
        min(faults, key=lambda fault: (_keeps_data(fault), -fault.took_effect)).id for faults in restarts if faults
    }
    hits = [fault for fault in earlier if _hits(group, fault, scope) or fault.id in named]
    strong = [fault for fault in hits if fault.id in named or not _is_mild(group, fault, violation)]
    strong += [fault for fault in earlier if fault.id in falls and fault not in strong and _is_on(group, fault, scope)]
    strong = strong or [fault for fault in earlier if fault.id in falls]
    chosen = earlier if group.record.is_shrunk else strong

    def rank(fault: InjectedFault) -> tuple[bool, int, bool, bool, int]:
        distance_ns = min(max(0, fault.took_effect - time, time - until(fault)) for time in moment)
        tier = 1 if fault.id in named else 2 if fault.id in falls or distance_ns <= SLACK_NS else 3
        return fault not in strong, tier, _keeps_data(fault), fault.id not in falls, distance_ns

    return sorted(chosen, key=rank), sorted((fault for fault in hits if fault not in chosen), key=rank)


def _keeps_data(fault: InjectedFault) -> bool:
    return fault.type != "power-cut" and not fault.affected("data")


def _named(violation: Violation) -> set[str]:
    """The gray faults and the wrong names that the checker holds against the system."""
    return {fault["fault"] for fault in violation.faults if "class" in fault or "asked" in fault}


def _hits(group: Group, fault: InjectedFault, scope: Scope) -> bool:
    """A change of members or of data outlasts its fault, so it counts for one bound more."""
    lasts_ns = group.run.convergence_ns if _changes_members(fault) or fault.affected("data") else 0
    is_then = fault.took_effect <= scope.until and group.timeline.until(fault) + lasts_ns >= scope.since
    return is_then and not (fault.had_no_effect or fault.is_load) and _is_on(group, fault, scope)


def _is_on(group: Group, fault: InjectedFault, scope: Scope) -> bool:
    """A change of members concerns them all, and so does a fault of those who decide on a failover."""
    if _changes_members(fault):
        return True
    hosts = {*affected_hosts(fault), *(peer for peers in fault.links.values() for peer in peers)}
    return not (hosts if fault.effects else set(fault.targets or hosts)).isdisjoint(
        [*scope.hosts, *group.run.coordinators]
    )


def _changes_members(fault: InjectedFault) -> bool:
    return fault.type in FAULT_TYPES and FAULT_TYPES[fault.type].changes_members


def _is_mild(group: Group, fault: InjectedFault, violation: Violation) -> bool:
    since, until = fault.took_effect, group.timeline.until(fault)
    if violation.since is not None and since <= violation.since and until >= violation.time:
        return False
    if any(group.went_down(host, since, until) for host in fault.affected("disk")):
        return False
    return (
        bool(fault.effects)
        and style(fault) != "partition"
        and all(_MILD.issuperset(effect) for effect in fault.effects)
    )


def _is_between(group: Group, fault: InjectedFault, regression: Regression) -> bool:
    is_then = fault.took_effect <= regression.after.time and group.timeline.until(fault) >= regression.before.time
    return is_then and regression.down is not None and regression.after.host in fault.takes_down


def _leaderships(group: Group, scope: Scope) -> list[Leadership]:
    """Those that began in a scope, and the one before them."""
    first = group.leadership_at(scope.since - 1)
    since = first.since if first else 0
    return [each for each in group.leaderships if since <= each.since <= scope.until][-LEADERSHIPS_MAX:]


def _falls(group: Group, scope: Scope) -> Iterator[str]:
    """The ids of the faults that were enough to end a leadership of the scope."""
    finder, leaderships = LossFinder(group.timeline, group.record.faults), _leaderships(group, scope)
    for leadership, successor in zip_longest(leaderships, leaderships[1:]):
        end = min(group.timeline.until(leadership), successor.since if successor else scope.until)
        noticed = finder.first_to_give_up(leadership, max(leadership.since + SLACK_NS, scope.since), end)
        loss = finder.loss(leadership, noticed.time if noticed else end, end, noticed)
        if loss.fault and not loss.is_suspect:
            yield loss.fault.id


def _fault_line(
    group: Group, alike: list[InjectedFault], regressions: Sequence[Regression], harm: int
) -> ExplanationLine:
    """One line for a fault and its repetitions.  It links to the report that showed a regression, if one followed.

    `harm` is when the harm began.  A change of members that was undecided then is not told as done.
    """
    fault, last = (choose(alike, key=lambda each: each.took_effect) for choose in (min, max))
    changes = [change for change in group.timeline.roster.changes.values() if change.step.fault == fault.id]
    if last is fault and len(changes) == 1 and changes[0].is_undecided(harm, harm):
        return change_line(changes[0], harm)
    text, time, hosts = fault_clause(fault), _struck(group, fault, harm), subjects(fault)
    leadership = group.leading_at(time - 1) if group.has_one_leader else None
    if leadership and hosts == [leadership.host] and text.startswith(f"{leadership.host} ") and last is fault:
        text = f"{leadership.host}, the {group.words.leader},{text.removeprefix(leadership.host)}"
    text += ", intermittently" if fault.changes and fault.links else ""
    if last is not fault:
        text += f" ({f'{len(alike)} times' if alike[2:] else 'twice'}, most recently at {timestamp(last.took_effect)})"
    elif fault.outcome != "verified":
        text += " (not verified)"
    elif fault.effects and (fault.stop_requested or 0) > time:
        text += f" (until {timestamp(fault.stop_requested)})"
    op = next((each.after.op for each in regressions if _is_between(group, fault, each)), fault.op)
    return ExplanationLine(time, text, op, hosts[0] if len(hosts) == 1 else None, fault.id)


def _struck(group: Group, fault: InjectedFault, harm: int) -> int:
    """A kill may wait, such as for its server's next write.  It then stands where the server went down.

    One that strikes again in the restart stands where it last struck before the harm.
    """
    if is_graceful(fault) or len(fault.takes_down) != 1:
        return fault.took_effect
    host, since, until = fault.takes_down[0], fault.took_effect, group.timeline.until(fault)
    others = (each.since for each in group.record.faults.during(since, until) if host in each.down)
    states = group.between(host, since, min([until, *(time for time in others if time > since)]))
    deaths = [after.time for before, after in pairwise(states) if before.is_report and after.role == "down"]
    first = group.went_down(host, since, until)
    return max((time for time in deaths if time <= harm or (first and time == first.time)), default=since)


def _not_shown(faults: Sequence[InjectedFault]) -> str:
    if not faults:
        return ""
    nouns = [noun for noun, _ in Counter(map(fault_noun, faults)).most_common()]
    return f"Not shown: {plural(len(faults), 'more fault')} ({', '.join(nouns[:3])}{', ...' * (len(nouns) > 3)})"


# ---- what the servers said -------------------------------------------------------------------------------------------


def _forgotten(group: Group, regressions: Iterable[Regression]) -> str:
    """Such as "n2 and n3 had forgotten their term after a restart"."""
    restarts = [each for each in regressions if each.down]
    for what, noun in (("epoch", group.words.epoch), ("vote", "vote"), ("log", "latest log entries")):
        if hosts := sorted({each.after.host for each in restarts if each.what == what and not _is_revote(each)}):
            return f"{join_names(hosts)} had forgotten {'their' if hosts[1:] else 'its'} {noun} after a restart"
    return ""


def _is_revote(regression: Regression) -> bool:
    """A second vote does not show that the restart lost the first."""
    old, new = regression.before.granted, regression.after.granted
    return regression.what == "vote" and old is not None and new is not None and new.contradicts(old)


def _repeated_error(group: Group, violation: Violation, scope: Scope, faults: Sequence[InjectedFault]) -> str:
    """The error that came most often: during the harm, or else since the faults began.  A timeout is the last resort.

    The errors of clients count only if the proof has one, since a follower refuses writes in any run.
    """
    failures = [op for op in group.record.proof(violation) if op.error and isinstance(op.process, int)]
    kinds, vias = {op.f for op in failures} | {"create"}, {op.via for op in failures}
    until = max(scope.until, violation.until or 0)
    errors = [
        error
        for error in group.record.errors
        if scope.since <= error.op.time <= until
        if (error.op.server or error.op.process) in {*scope.hosts, *violation.servers} or error.op.via
        if error.op.f == "complaint" or (error.op.f in kinds and error.op.via in vias)
    ]
    timely_ns = 0.9 * group.run.client_timeout_ns  # a later error is only the client giving up
    answered = [error for error in errors if error.op.f != "connect" and error.waited_ns < timely_ns]
    since = scope.since if violation.since is None else violation.since
    for candidates in ([error for error in answered if error.op.time >= since], answered, errors):
        if len(repeats := _most_common(candidates)) >= REPEATS_MIN:
            return _describe_repeats(repeats, since)
    answers = (as_dict(each).get("answer") for fault in faults for each in fault.evidence.values())
    refusals = Counter(answer for answer in answers if answer and isinstance(answer, str)).most_common(1)
    return "".join(
        f"{count} requests got the response {in_quotes(text, ERROR_MAX)}" for text, count in refusals if count > 1
    )


def _most_common(errors: Sequence[Error]) -> list[Error]:
    """A server that passes an error on may put its own words before it."""
    counts = Counter(error.signature for error in errors).most_common(10)
    signature = max(
        (text for text, _ in counts), key=lambda one: sum(n for t, n in counts if t.endswith(one)), default=""
    )
    return sorted((error for error in errors if error.signature.endswith(signature)), key=lambda e: len(e.signature))


def _describe_repeats(repeats: Sequence[Error], since: int) -> str:
    hosts = sorted({str(error.op.process) for error in repeats if error.op.f == "complaint"})
    subject = f"{join_names(hosts)} kept logging" if hosts else "Clients kept getting"
    if max(error.op.time for error in repeats) < since:
        subject = f"Earlier, {subject if hosts else subject.lower()}"
    return f"{subject} {in_quotes(repeats[0].text, ERROR_MAX)}"
