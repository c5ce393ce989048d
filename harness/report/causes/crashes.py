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
    if op.f == "complaint":
        return _never_starts(host, proof)
    stopped = typed(as_dict(op.value), Stopped)
    output = [str(stopped.reason)] if stopped.reason else [*stopped.last_lines[:1], *stopped.last_lines[1:][-2:]]
    quotes = [f'"{truncate(" ".join(line.split()), QUOTE_MAX)}"' for line in output]
    before = [state for state in group.between(host, 0, op.time) if state.time < op.time or state.is_report]
    role = before[-1].role if before else ""
    doing = {"LEADING": " while it led", "FOLLOWING": " while it followed"}.get(role, "")
    ending = f": {quotes[0]}" if quotes else ", without a word"
    who = host if op.f == "stopped" else f"a child of {host}'s server"
    lines = [StoryLine(op.time, f"{who} {stopped.describe()}{doing}{ending}", op.index, host)]
    if quotes[1:]:
        lines.append(StoryLine(op.time, f"{host}'s last lines include {' and '.join(quotes[1:])}", op.index, host))
    lines += [line for line in surroundings.around(group, violation, proof).lines if line and line.op != op.index]
    why = f"{who} {stopped.describe()}, although nothing had killed it or broken its disk"
    if violation.code == "cannot-start":
        why = f"{host} exited each time that it was started, even after all faults had ended"
    return Diagnosis(why, lines, (op.time, op.time))


def _never_starts(host: str, errors: list[Op]) -> Diagnosis:
    """The server's agent stays up, so there is no exit to show."""
    quotes = [(op, truncate(str(as_dict(op.value).get("line") or ""), QUOTE_MAX)) for op in errors]
    lines = [StoryLine(op.time, f'{host} reports once more: "{line}"', op.index, host) for op, line in quotes]
    why = f"{host} kept reporting errors and never started, even after all faults had ended"
    return Diagnosis(why, lines, (errors[0].time, errors[-1].time))
