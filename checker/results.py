"""What every promise has in common: it says which ops it needs, is fed those alone, and ends with a result."""

from __future__ import annotations

from typing import Any, Literal, Protocol, TypeGuard

import msgspec

from onethrone.checker.catalog import CODES, Severity
from onethrone.checker.history import Op

Valid = bool | Literal["unknown"]

NOT_TESTED = "not-tested"

VIOLATIONS_MAX = 100
"""Maximum number of violations kept for a promise; the others are counted.  A broken system may break it thousands of
times."""


class Violation(msgspec.Struct, omit_defaults=True):
    """One violation of a promise, with everything that proves it."""

    promise: str
    message: str
    ops: list[int]
    """Indexes of the ops that prove it."""
    servers: list[str]
    faults: list[dict[str, Any]]
    """The faults in force then: {"fault", "f", "hosts", "surely"}."""
    time: int
    """When the promise broke, in nanoseconds of the run; of liveness, when the bound ran out."""
    since: int | None = None
    """Of liveness, when the bound began to run, in nanoseconds of the run."""
    until: int | None = None
    """Of liveness, until when what was due is known not to have happened, in nanoseconds of the run."""
    code: str = ""
    """A key of `checker.catalog.CODES`; empty in older results."""
    severity: Severity | None = None
    group: str | None = None
    """None in a run without groups, and for a promise of the whole run."""
    numbers: dict[str, int | float] = {}
    """The figures of the message by name, such as `epoch`, `lost` or `duration_s`."""


class Reason(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a promise, or a whole run, is unknown.  docs/history.md lists the codes."""

    code: str
    message: str
    servers: tuple[str, ...] = ()
    promise: str | None = None
    """In a verdict's list, the promise that it belongs to; None if it concerns the whole run."""
    groups: tuple[str, ...] = ()


class Result(msgspec.Struct):
    """The result of one promise."""

    name: str
    valid: Valid
    violations: list[Violation] = []
    more_violations: int = 0
    """Violations beyond those that are listed."""
    unknown: list[Reason] = []
    """Why it is unknown, or not judged."""
    stats: dict[str, Any] = {}
    judged: bool = True
    """False: it is reported only, and has no part in the verdict."""
    tested: bool = True
    """False: the run never put the promise to the test, so it neither held nor broke."""

    @property
    def reasons(self) -> list[str]:
        """The messages of `unknown`."""
        return [reason.message for reason in self.unknown]

    @property
    def decides(self) -> bool:
        """Whether it has a part in the verdict.  That a promise was not tested has none, except for `convergence`."""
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
        return len(self.violations) + self.more_violations


EVERY_STATE, OF_LEADERS, OF_MEMORY, OF_THE_WORLD = "every", "of leaders", "of memory", "of the world"
"""Which `state` reports concern a promise: `checker.dispatch` says what each means."""


class Promise(Protocol):
    """The judge of one promise over one history.

    What it is fed: all but one are `OfReports`; that one is about clients (`checker.promises.durability`).
    """

    name: str

    def finish(self) -> Result:
        """How the promise fared.  To be called once, after the last op."""


class OfReports(Promise, Protocol):
    """A promise about what servers, nemesis and controller report, in the order in which it happened.

    It reads the world (`checker.cluster_state`), which has taken each op before the promise does.
    """

    takes: tuple[type, ...]
    """The types of values whose ops it needs; `vocabulary.EVERY` for a promise that looks at the time."""
    states: str
    """Which of the states among them."""

    def feed(self, op: Op) -> None:
        """Takes the next op, with a typed value."""


def of_reports(promise: Promise) -> TypeGuard[OfReports]:
    """By one member: `isinstance` of a protocol looks at all of them, which costs half a millisecond a history."""
    return hasattr(promise, "takes")


class Violations:
    """The violations of one promise: the first hundred kept, all counted."""

    def __init__(self, promise: str) -> None:
        self.promise = promise
        self.kept: list[Violation] = []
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
        **numbers: int | float | None,
    ) -> None:
        """`span`: the violation's `since` and `until`.  `numbers`: its figures; one that is None is left out."""
        self.count += 1
        if len(self.kept) < VIOLATIONS_MAX:
            violation = Violation(self.promise, message, sorted(set(ops)), sorted(set(servers)), faults, time, *span)
            violation.code, violation.severity = code, CODES[code].severity
            violation.numbers = {name: number for name, number in numbers.items() if number is not None}
            self.kept.append(violation)

    def result(self, stats: dict[str, Any], reasons: list[Reason] | None = None, untested: str = "") -> Result:
        """Invalid with any violation, else unknown with any reason, else valid.

        `untested`: why the run never put the promise to the test; empty if it did.
        """
        reasons = [*(reasons or []), *([Reason(NOT_TESTED, untested)] if untested and not self.count else [])]
        valid: Valid = False if self.count else "unknown" if reasons else True
        tested = bool(self.count or not untested)
        return Result(self.promise, valid, self.kept, self.count - len(self.kept), reasons, stats, tested=tested)


def withdrawn(violation: Violation, cause: Reason) -> Reason:
    """The reason that takes the place of a violation which `cause` puts in doubt."""
    message = f"not held against it, since {cause.message}: {violation.message}"
    return Reason(cause.code, message, tuple(violation.servers))


def unreported(promise: str, reason: str) -> Result:
    """The result of a promise about what few systems report, in a run in which nothing of it was: it is not judged."""
    return Result(promise, "unknown", unknown=[Reason("not-reported", reason)], judged=False)


def seconds(ns: int) -> float:
    """Nanoseconds as seconds, to the millisecond: what results and messages give."""
    return round(ns / 1e9, 3)
