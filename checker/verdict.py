"""The verdict: all promises over one history.

`check(path)` reads the history once, as a stream, and ends with a `Verdict`.  A verdict is `True` (valid), `False`
(invalid) or "unknown".  Invalid beats unknown beats valid: a broken promise stays broken however much is missing, and
nothing is valid that lacks a reason to be (`checker.inconclusive`).
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import cross_check, inconclusive, summary, systems
from onethrone.checker import group_results as groups
from onethrone.checker.catalog import PromiseNames
from onethrone.checker.dispatch import Dispatcher
from onethrone.checker.fast_decoder import Decoding
from onethrone.checker.group_results import combine
from onethrone.checker.history import History, HistoryError, Op, read
from onethrone.checker.promises.convergence import Convergence
from onethrone.checker.promises.stepping_down import SteppingDown
from onethrone.checker.reported_errors import ReportedError
from onethrone.checker.results import Reason, Result, Valid, Violation, seconds
from onethrone.checker.schema import InvalidValue
from onethrone.checker.summary import LongestTimes
from onethrone.checker.time_account import Suspect


class Verdict(msgspec.Struct, omit_defaults=True):
    """What the history proves."""

    valid: Valid
    summary: str
    unknown: list[Reason]
    """Why it is unknown (or would be, were it not invalid)."""
    results: list[Result]
    """In the order of `checker.catalog`: safety first."""
    notes: list[str]
    """What was found odd and breaks no promise."""
    run: dict[str, Any]
    """Name, seed and system of the run (and each host's, in `systems`, where there are several), its length in seconds,
    and its number of ops."""
    counts: dict[str, Any]
    """What happened, counted."""
    reported_errors: list[ReportedError] = msgspec.field(default_factory=list, name="complaints")
    """What the servers themselves reported as wrong.  No verdict depends on it."""
    groups: dict[str, groups.GroupVerdict] = {}
    """In a run with groups, each of them."""
    headline: str = ""
    details: str = ""
    """The summary in two parts, as `checker.summary.Summary` has them; both empty if it has only one."""

    @property
    def reasons(self) -> list[str]:
        """The messages of `unknown`."""
        return [reason.message for reason in self.unknown]

    @property
    def lacks_only_faults(self) -> bool:
        """Whether the only reason for doubt is that no fault was verified."""
        return [reason.code for reason in self.unknown] == ["no-fault"]

    @property
    def account_s(self) -> dict[str, float]:
        """The seconds in each state of the account of time (`checker.time_account`), added up over all groups."""
        return next((dict(result.stats["account_s"]) for result in self.results if "account_s" in result.stats), {})

    @property
    def longest(self) -> LongestTimes:
        """The longest real time without a leader, and the longest judged wait."""
        return next((LongestTimes.of(r) for r in self.results if r.name == "convergence"), LongestTimes())

    @property
    def violations(self) -> list[Violation]:
        """All violations of the judged promises, by time."""
        return sorted(
            (v for r in self.results if r.judged and r.valid is False for v in r.violations), key=lambda v: v.time
        )

    @property
    def broken(self) -> PromiseNames:
        """The judged promises that were broken."""
        return PromiseNames(result.name for result in self.results if result.judged and result.valid is False)

    def to_dict(self) -> dict[str, Any]:
        """The object in `results.json`."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        results = zip(fields.pop("results"), self.results, strict=True)
        by_name = {plain.pop("name"): plain | {"reasons": result.reasons} for plain, result in results}
        return fields | {"reasons": self.reasons, "results": by_name}

    def to_json(self) -> str:
        """The text of `results.json`."""
        return msgspec.json.format(msgspec.json.encode(self.to_dict()), indent=2).decode() + "\n"


def check(path: str | Path) -> Verdict:
    """Checks the history at `path` (the file, or a run's folder).  Raises HistoryError."""
    history = read(path)
    try:
        routing = Dispatcher(inconclusive.find_horizon(history))
    except OSError as error:
        why = f"cannot be read: {error.strerror}; give a file, which can be read more than once"
        raise HistoryError(history.path, None, why) from None
    for ops in history.chunks():
        began = routing.run is not None
        try:
            routing.feed(ops)
        except InvalidValue as problem:
            raise HistoryError(history.path, history.line_of(routing.error_index), str(problem)) from None
        del ops  # while they are in the processor's cache
        if not began and routing.run is not None:
            history.decode_lines = Decoding(routing.run).decode_lines
    if routing.run is None:
        raise HistoryError(history.path, None, "there is no op in it")
    return build_verdict(routing, history, history)


def _consult_witnesses(routing: Dispatcher, ops: Iterable[Op]) -> None:
    suspects: dict[str | None, list[tuple[Suspect, int]]] = {
        group: [
            (suspect, promise.bound_ns)
            for promise in judging.promises
            if isinstance(promise, Convergence | SteppingDown)
            for suspect in promise.close()
        ]
        for group, judging in routing.judging.items()
    }
    if any(suspects.values()):
        cross_check.consult(ops, suspects, routing.written)


def build_verdict(routing: Dispatcher, history: History, again: Iterable[Op]) -> Verdict:
    """The verdict on the ops that `routing` was fed.

    `history` gives what its reader noted.  `again` gives the same ops from their beginning; they are read where a
    violation has to name ops that nothing was kept of.  Raises AssertionError if no `run` op was fed.
    """
    run, cluster, happened = routing.run, routing.cluster, routing.facts
    assert run is not None
    assert cluster is not None
    routing.drain()
    if routing.durability is not None and routing.durability.lost():
        routing.durability.find_proofs(again)
    if run.complete_reports is False:
        _consult_witnesses(routing, again)
    cluster.lines_missing = history.missing
    holes, reasons = inconclusive.missing(run, happened.end, history.missing, routing.order.late, routing.unreadable)
    hindered = inconclusive.hindered(run, happened.end)
    reasons += hindered.values()
    by_group: dict[str | None, dict[str, Result]] = {}
    for group, judging in routing.judging.items():
        by_group[group] = results = {promise.name: promise.finish() for promise in judging.promises}
        for result in results.values():
            result.judged = result.judged and result.name not in run.unjudged
            inconclusive.withdraw(result, judging.cluster.voters, holes, routing.order.late, hindered)
            inconclusive.withdraw_after_lie(result, happened)
    if run.groups is not None:
        results = groups.in_one(by_group)
    reasons += inconclusive.too_little(results, happened, routing.worlds)
    judged = [result for result in results.values() if result.decides]
    several = systems.of(run)
    systems.name_in(judged, several)
    reasons += [
        msgspec.structs.replace(reason, message=f"{result.name}: {reason.message}", promise=result.name)
        for result in judged
        if result.valid is not True
        for reason in result.unknown
    ]
    valid = combine(result.valid for result in judged)
    if valid is True and reasons:
        valid = "unknown"
    words = summary.summarize(valid, results, run.unjudged, reasons, happened)
    words = summary.append_sentences(words, routing.complaints.summary())
    return Verdict(
        valid,
        words.text,
        reasons,
        list(results.values()),
        [*summary.notes(history, cluster, routing.unknown_f), *routing.silence.notes],
        {
            "name": run.name,
            "seed": run.seed,
            "system": run.system,
            **({"systems": several} if several else {}),
            "history": str(history.path),
            "ops": routing.ops,
            "length_s": seconds(cluster.now),
        },
        {
            "faults": dict(happened.faults),
            "faults_verified": dict(happened.verified),
            "unknown_f": dict(routing.unknown_f),
        },
        routing.complaints.found,
        groups.lines(by_group),
        headline=words.headline,
        details=words.details,
    )
