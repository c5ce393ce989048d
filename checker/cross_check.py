"""Second witnesses: silence is not evidence where a system's reports may be incomplete.

The model.  `convergence` and `stepping-down` accuse a server of what it did *not* report.  A log can drop a line, and a
pattern can miss one.  So in a run with `complete_reports: false`, each suspect is checked against two witnesses: the
answers to `status` requests, and the writes that clients had acknowledged.

A witness that contradicts the reports takes its time out of the suspect.  What lies before and after is still judged:

    reports    n1 has no leader ------------------------------------------|
    write via n1                     |--ok--|
    judged     |<------------------->|      |<--------------------------->|

Witnesses are looked for in a second reading of the history, and only if there is a suspect.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from onethrone.checker.history import Op, Process
from onethrone.checker.time_account import Suspect


def consult(
    ops: Iterable[Op], suspects: Mapping[str | None, Sequence[tuple[Suspect, int]]], written: str | None
) -> None:
    """Marks the times of the suspects that a witness contradicts.

    Args:
        ops: the whole history, in the order of the file.  It has passed the checkers.
        suspects: by group, each with the bound of its promise in nanoseconds.
        written: the group that clients write to.
    """
    invoked: dict[Process, Op] = {}
    for op in ops:
        if op.f == "status" and op.process != "nemesis":
            for suspect, bound_ns in suspects.get(op.value.get("group"), ()):
                if _within(suspect, str(op.process), op.earliest, op.latest) and suspect.contradicted_by_status(op):
                    suspect.contradict(op, op.earliest, op.latest, bound_ns)
        elif op.f == "create" and type(op.process) is int:
            invoke = invoked.pop(op.process, None)
            if op.type == "invoke":
                invoked[op.process] = op
            elif op.type == "ok" and invoke is not None and invoke.value == op.value and op.server is not None:
                _consult_write(op, op.server, invoke.time, suspects.get(written, ()))


def _consult_write(ok: Op, server: str, invoked: int, suspects: Sequence[tuple[Suspect, int]]) -> None:
    for suspect, bound_ns in suspects:
        if _within(suspect, server, invoked, ok.time) and suspect.contradicted_by_write(server, invoked, ok.time):
            suspect.contradict(ok, invoked, ok.time, bound_ns)


def _within(suspect: Suspect, host: str, since: int, until: int) -> bool:
    return suspect.since <= since <= until <= suspect.until and host in suspect.hosts
