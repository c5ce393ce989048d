"""What a promise reports: violations, reasons for an unknown verdict, and the result that holds both.

The three outcomes are Jepsen's: `True`, `False` and "unknown" (`jepsen.checker`).  docs/history.md lists the codes of
violations ("What must hold") and of reasons ("The verdict").
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal

import msgspec

from onethrone.checker.catalog import CODES, Severity

Valid = bool | Literal["unknown"]
"""A verdict: True (valid), False (invalid) or "unknown"."""

NOT_TESTED = "not-tested"
"""The reason code of a promise that the run never exercised."""

VIOLATIONS_MAX = 100
"""Maximum number of violations listed for a promise.  The rest are only counted."""

VIOLATIONS_PER_DATA_FAULT = 4
"""Room for what one server forgets, for each of the two ops of a data fault's start."""


class Violation(msgspec.Struct, omit_defaults=True):
    """One violation of a promise, with the ops that prove it."""

    promise: str
    message: str
    """For people.  Programs use `code` and `numbers`."""
    ops: list[int]
    """Indexes of the ops that prove it."""
    servers: list[str]
    faults: list[dict[str, Any]]
    """The faults that may have been active then, each as {"fault": name, "f": kind, "hosts": [...], "surely": bool}."""
    time: int
    """When the promise broke, in nanoseconds of the run.  For a liveness promise, when the bound expired."""
    since: int | None = None
    """For a liveness promise, when the wait began, in nanoseconds of the run.  Likewise for an overlap."""
    until: int | None = None
    """For a liveness promise, until when the wait is known to have lasted, in nanoseconds of the run."""
    code: str = ""
    """A key of `checker.catalog.CODES`; empty in older results."""
    severity: Severity | None = None
    group: str | None = None
    """None in a run without groups, and for a promise of the whole run."""
    numbers: dict[str, int | float] = {}
    """The numbers in the message by name, such as `epoch`, `lost` or `duration_s`."""
    leader: str | None = None
    """For `leader-behind`, which of `servers` leads.  For `stale-read`, the successor of a deposed leader.  For
    `overlap` and the codes of tokens, the newer candidate."""
    excuse: str | None = None
    """For an `overlap` that no lease could have prevented, the reason: a key of `checker.leases.excuses.EXCUSES`.
    For damage by a fault, `checker.catalog.DATA_FAULT`; `faults` then has its causes."""


class Reason(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a promise, or a whole run, is unknown (docs/history.md, "The verdict", lists the codes)."""

    code: str
    message: str
    servers: tuple[str, ...] = ()
    promise: str | None = None
    """In a verdict's list, the promise that it belongs to; None if it concerns the whole run."""
    groups: tuple[str, ...] = ()


class Result(msgspec.Struct):
    """The outcome of one promise over one history."""

    name: str
    valid: Valid
    violations: list[Violation] = []
    more_violations: int = 0
    """Violations beyond those that are listed."""
    unknown: list[Reason] = []
    """Why it is unknown, or not judged."""
    stats: dict[str, Any] = {}
    """What the promise counted and measured.  Keys that end in `_s` are seconds."""
    judged: bool = True
    """False if the result is only shown, and does not count toward the verdict."""
    tested: bool = True
    """False if the run never exercised the promise, so that it neither held nor broke."""
    description: str = ""
    """For a promise of the user's own, the first paragraph of its docstring."""

    @property
    def reasons(self) -> list[str]:
        """The messages of `unknown`."""
        return [reason.message for reason in self.unknown]

    @property
    def decides(self) -> bool:
        """Whether the result counts toward the verdict.  An untested promise does not, except for `convergence`."""
        merely_untested = not self.tested and all(reason.code == NOT_TESTED for reason in self.unknown)
        return self.judged and (not merely_untested or self.name == "convergence")

    @property
    def status(self) -> str:
        """One of "valid", "invalid", "unknown", "not tested", "reported" (measured only), and "not judged"."""
        if not self.judged:
            return "reported" if self.stats else "not judged"
        if not self.tested and not self.decides:
            return "not tested"
        return "valid" if self.valid is True else "invalid" if self.valid is False else "unknown"

    @property
    def violation_count(self) -> int:
        """The number of violations, listed or not."""
        return len(self.violations) + self.more_violations


class Violations:
    """Collects the violations of the promise named `promise`.  Lists the first `VIOLATIONS_MAX`, and counts all.

    `data_faults` returns the number of data faults so far.  Each makes room for the violations that it will explain.
    """

    def __init__(self, promise: str, data_faults: Callable[[], int] = int) -> None:
        self.promise = promise
        self._data_faults = data_faults
        self.listed: list[Violation] = []
        self.count = 0

    def add(
        self,
        code: str,
        message: str,
        ops: list[int],
        servers: list[str],
        faults: list[dict[str, Any]],
        time: int,
        span: tuple[int, int] | tuple[None, None] = (None, None),
        leader: str | None = None,
        **numbers: int | float | None,
    ) -> None:
        """Records a violation.

        Args:
            code: A key of `checker.catalog.CODES`.
            message: What happened, for people.
            ops: Indexes of the ops that prove it.
            servers: The hosts involved.
            faults: The faults that may have been active, from `ClusterState.active_faults`.
            time: When the promise broke, in nanoseconds of the run.
            span: For a liveness promise, the start and end of the wait, in nanoseconds of the run.
            leader: See `Violation.leader`.
            **numbers: The numbers in the message.  Those that are None are left out.

        Raises:
            KeyError: The code is not in the catalog.
        """
        self.count += 1
        if len(self.listed) < VIOLATIONS_MAX + VIOLATIONS_PER_DATA_FAULT * self._data_faults():
            violation = Violation(self.promise, message, sorted(set(ops)), sorted(set(servers)), faults, time, *span)
            violation.code, violation.severity, violation.leader = code, CODES[code].severity, leader
            violation.numbers = {name: number for name, number in numbers.items() if number is not None}
            self.listed.append(violation)

    def append(self, violation: Violation) -> None:
        """Records a violation that the caller has built."""
        self.count += 1
        if len(self.listed) < VIOLATIONS_MAX:
            self.listed.append(violation)

    def result(self, stats: dict[str, Any], reasons: list[Reason] | None = None, untested: str = "") -> Result:
        """Builds the promise's result.

        Args:
            stats: What the promise counted and measured.
            reasons: Why the promise cannot be called valid.
            untested: Why the run never exercised the promise; empty if it did.

        Returns:
            Invalid if there is a violation, otherwise unknown if there is a reason, otherwise valid.
        """
        reasons = [*(reasons or []), *([Reason(NOT_TESTED, untested)] if untested and not self.count else [])]
        valid: Valid = False if self.count else "unknown" if reasons else True
        tested = bool(self.count or not untested)
        return Result(self.promise, valid, self.listed, self.count - len(self.listed), reasons, stats, tested=tested)


def withdrawn(violation: Violation, cause: Reason) -> Reason:
    """Returns the reason that replaces a violation which `cause` puts in doubt.  It has the code of `cause`."""
    message = f"not counted as a violation, because {cause.message}: {violation.message}"
    return Reason(cause.code, message, tuple(violation.servers))


def not_reported(promise: str, reason: str) -> Result:
    """Returns the unjudged result of a promise whose data the system did not report.  `reason` says what is missing."""
    return Result(promise, "unknown", unknown=[Reason("not-reported", reason)], judged=False)


def seconds(ns: int) -> float:
    """Converts nanoseconds to seconds, rounded to the millisecond, as results and messages give them."""
    return round(ns / 1e9, 3)


def format_age(age_s: float) -> str:
    """Formats how stale a read was.

    >>> [format_age(age_s) for age_s in (12.34, 0.0456, 0.0002)]
    ['12.3 s', '46 ms', 'under 1 ms']
    """
    return f"{age_s:,.1f} s" if age_s >= 0.9995 else f"{age_s * 1000:.0f} ms" if age_s >= 0.001 else "under 1 ms"
