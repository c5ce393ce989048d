"""What a promise reports: violations, reasons for an unknown verdict, and the result that holds both.

The three outcomes are Jepsen's: `True`, `False` and "unknown" (`jepsen.checker`).  docs/checking.md lists the codes of
violations ("What must hold") and of reasons ("The verdict").
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec

Valid = bool | Literal["unknown"]
"""A verdict: True (valid), False (invalid) or "unknown"."""

Severity = Literal["critical", "high", "medium"]
"""Critical: wrong data, or two leaders.  High: a broken rule that makes those possible.  Medium: a missed bound."""

DATA_FAULT = "data-fault"
"""The `explained_by` of the damage that a fault did to a server's data, and the code of the reason that it may leave.
"""

NOT_TESTED = "not-tested"
"""The reason code of a promise that the run never exercised."""

VIOLATIONS_MAX = 100
"""Maximum number of violations listed for a promise.  The rest are only counted."""

UNCONFIRMED = "unconfirmed"
"""The reason code of a finding that counts only if it comes back at the user's own timeouts."""


class Violation(msgspec.Struct, omit_defaults=True):
    """One violation of a promise, as a verdict stores it.  `custom.with_ops` makes the public one from it."""

    guarantee: str
    message: str
    """For people.  Programs use `code` and `numbers`."""
    ops: list[int]
    """Indexes of the ops that prove it."""
    servers: list[str]
    faults: list[dict[str, Any]]
    """The faults that may have been active then, each as {"fault": name, "f": type, "hosts": [...], "surely": bool}."""
    time: int
    """When the promise broke, in nanoseconds of the run.  For a liveness promise, when the bound expired."""
    since: int | None = None
    """For a liveness promise, when the wait began, in nanoseconds of the run.  Likewise for an overlap."""
    until: int | None = None
    """For a liveness promise, until when the wait is known to have lasted, in nanoseconds of the run."""
    code: str = ""
    """The code of its `ViolationType`; empty in older results."""
    severity: Severity | None = None
    group: str | None = None
    """None in a run without groups, and for a promise of the whole run."""
    numbers: dict[str, int | float] = {}
    """The numbers in the message by name, such as `epoch`, `lost` or `duration_s`."""
    leader: str | None = None
    """For `leader-behind`, which of `servers` leads.  For `stale-read`, the successor of a deposed leader.  For
    `overlap` and the codes of tokens, the newer candidate.  For a failover that was due, the lost primary."""
    explained_by: str | None = None
    """For an `overlap` that no lease could have prevented, the reason: a key of `checker.leases.allowances.ALLOWANCES`.
    For damage by a fault, `DATA_FAULT`; `faults` then has its causes.  Within a known limit, "known-limit".
    For an outage under wrong names, "dns-fault"."""
    spans: list[tuple[int, int]] = []
    """For an `overlap`, the parts from `since` to `until` in which neither candidate was silent."""


class Reason(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a guarantee or a whole run is inconclusive. docs/checking.md lists the codes."""

    code: str
    message: str
    servers: tuple[str, ...] = ()
    guarantee: str | None = None
    """The guarantee that this reason belongs to, or None if it concerns the whole run."""
    groups: tuple[str, ...] = ()


class Result(msgspec.Struct):
    """The outcome of one promise over one history."""

    name: str
    valid: Valid
    violations: list[Violation] = []
    more_violations: int = 0
    """Violations beyond those that are listed."""
    inconclusive: list[Reason] = []
    """Why it is unknown, or not judged."""
    stats: dict[str, Any] = {}
    """What the promise counted and measured.  Keys that end in `_s` are seconds."""
    checked: bool = True
    """False if the result is only shown, and does not count toward the verdict."""
    tested: bool = True
    """False if the run never exercised the promise, so that it neither held nor broke."""
    description: str = ""
    """For a custom promise, the first paragraph of its docstring."""
    known_limits: list[Violation] = []
    """The outages that would be violations, if a known limit did not cover them (`checker.gray_faults`)."""
    unconfirmed: list[Violation] = []
    """The violations that would count, if the timeouts had not been divided (`checker.fast_runs`)."""
    limits: list[Violation] = []
    """The overlaps that no lease could have prevented.  `results.json` has them with the verdict."""
    fault_impact: list[Violation] = []
    """The findings that data faults explain.  `results.json` has them with the verdict."""
    dns_outages: list[Violation] = []
    """What wrong names have cost (`checker.dns_outages`).  `Verdict.dns_outages` leaves out the repetitions."""

    @property
    def reasons(self) -> list[str]:
        """The messages of `inconclusive`."""
        return [reason.message for reason in self.inconclusive]

    @property
    def must_be_tested(self) -> bool:
        """Whether a run that does not test this promise is unknown, since it has not shown a single recovery."""
        return self.name == "convergence"

    @property
    def decides(self) -> bool:
        """Whether the result counts toward the verdict.  An untested promise does not, unless it must be tested."""
        merely_untested = not self.tested and all(reason.code == NOT_TESTED for reason in self.inconclusive)
        return self.checked and (not merely_untested or self.must_be_tested)

    @property
    def status(self) -> str:
        """One of "passed", "failed", "inconclusive", "not tested", "reported" (measured only), and "not checked"."""
        if not self.checked:
            return "reported" if self.stats else "not checked"
        if not self.tested and not self.decides:
            return "not tested"
        return "passed" if self.valid is True else "failed" if self.valid is False else "inconclusive"

    @property
    def violation_count(self) -> int:
        """The number of violations, listed or not."""
        return len(self.violations) + self.more_violations


def not_reported(guarantee: str, reason: str) -> Result:
    """Returns the unjudged result of a promise whose data the system did not report.  `reason` says what is missing."""
    return Result(guarantee, "unknown", inconclusive=[Reason("not-reported", reason)], checked=False)


def seconds(ns: int) -> float:
    """Converts nanoseconds to seconds, rounded to the millisecond, as results and messages give them."""
    return round(ns / 1e9, 3)


def format_duration(length_s: float) -> str:
    """Formats a length of time.  Every output uses it, so that one figure reads the same everywhere.

    >>> [format_duration(length_s) for length_s in (0.412, 3.214, 125, 3720, 442_800)]
    ['412 ms', '3.21 s', '2 min 5 s', '1 h 2 min', '5 days 3 h']
    """
    if length_s < 1:
        return f"{length_s * 1000:.0f} ms"
    if length_s < 60:
        return f"{length_s:.2f} s"
    whole_s = int(length_s + 0.5)
    if whole_s < 3600:
        return f"{whole_s // 60} min {whole_s % 60} s"
    if whole_s >= 2 * 86_400:
        return f"{whole_s // 86_400} days {whole_s % 86_400 // 3600} h"
    return f"{whole_s // 3600} h {whole_s % 3600 // 60} min"


def format_age(age_s: float) -> str:
    """Formats how stale a read was.

    >>> [format_age(age_s) for age_s in (12.34, 0.0456, 0.0002)]
    ['12.3 s', '46 ms', 'under 1 ms']
    """
    return f"{age_s:,.1f} s" if age_s >= 0.9995 else f"{age_s * 1000:.0f} ms" if age_s >= 0.001 else "under 1 ms"
