"""The story of a crash: how the server ended, its last lines, and the fault that it may have reacted to."""

from __future__ import annotations

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.checker.schema import Stopped
from onethrone.harness.common.transitions import typed
from onethrone.harness.report.causes import surroundings
from onethrone.harness.report.causes.lines import Diagnosis, StoryLine
from onethrone.harness.report.causes.record import Group
from onethrone.harness.report.formatting import as_dict, truncate

QUOTE_MAX = 200
"""Maximum length of a line of the server's output in the story."""


def crash(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """No fault explains a crash, so the story blames none."""
    op, host = proof[0], violation.servers[0]
    stopped = typed(as_dict(op.value), Stopped)
    output = [str(stopped.reason)] if stopped.reason else [*stopped.last_lines[:1], *stopped.last_lines[1:][-2:]]
    quotes = [f'"{truncate(" ".join(line.split()), QUOTE_MAX)}"' for line in output]
    role = next((state.role for state in reversed([*group.between(host, 0, op.time)]) if state.is_report), "")
    doing = {"LEADING": " while it led", "FOLLOWING": " while it followed"}.get(role, "")
    ending = f": {quotes[0]}" if quotes else ", without a word"
    lines = [StoryLine(op.time, f"{host} {stopped.describe()}{doing}{ending}", op.index, host)]
    if quotes[1:]:
        lines.append(StoryLine(op.time, f"{host}'s last lines include {' and '.join(quotes[1:])}", op.index, host))
    lines += [line for line in surroundings.around(group, violation, proof).lines if line and line.op != op.index]
    why = f"{host} {stopped.describe()}, although nothing had killed it or touched its disk"
    return Diagnosis(why, lines, (op.time, op.time))
