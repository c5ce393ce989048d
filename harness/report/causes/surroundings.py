"""The story of a violation that the report has no reasoning for, such as one of a custom promise.

We do not know what the promise means.  So the story has its first and last op, and what happened around them: the
faults that were in force, or else the last one before, and the last change of leader.  It blames none of them.
"""

from __future__ import annotations

from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.results import Violation
from onethrone.harness.report.causes.lines import Diagnosis, StoryLine, elected_line, fault_clause
from onethrone.harness.report.causes.record import Group
from onethrone.harness.report.narrative import describe_op
from onethrone.nemesis.formatting import join_names


def around(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """What happened around the ops of a violation."""
    timeline, until = group.record.timeline, violation.time
    since = min([until, *(op.time for op in proof)])
    earlier = [
        fault
        for fault in timeline.faults.values()
        if fault.outcome == "verified" and not fault.is_load and fault.took_effect <= until
    ]
    during = [fault for fault in earlier if timeline.until(fault) >= since][:2]
    faults = during or earlier[-1:]
    leaderships = [each for each in timeline.leaderships_of(timeline.group)[1:] if each.since <= until]
    has_one_leader = timeline.lease is None and len(timeline.members) <= 1  # of many, we cannot know which matters
    ops = [StoryLine(op.time, describe_op(op, timeline.words), op.index, op.server) for op in proof[-1:] + proof[:-1]]
    lines = [
        *ops[:2],
        *(StoryLine(fault.took_effect, fault_clause(fault), fault.op, None, fault.id) for fault in faults),
        *(elected_line(group, each) for each in leaderships[-1:] if has_one_leader),
        *ops[2:],
    ]
    names = join_names([f"{fault.id} ({fault.kind})" for fault in faults]) if faults and proof else ""
    when = f", {'with' if during else 'after'} {names}{' in force' if during else ''}" if names else ""
    whose = "Your" if violation.code.startswith(PREFIX) else "The"
    return Diagnosis(f"{whose} promise {violation.promise} broke{when}", lines if proof else [], (since, until))
