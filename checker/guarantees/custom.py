"""Runs custom guarantees: user functions that turn the ops of a history into violations (docs/custom-checks.md).

    def no_put_fails(ops):
        '''Every put succeeds.'''
        for op in ops:
            if op.f == "put" and op.type == "fail":
                yield Violation(f"put {op.value} failed", [op])

The rules:

1.  The `run` op lists the run's custom guarantees. If one of them is not checked, the run is inconclusive.
2.  A failed `assert` is a violation. Any other exception makes the guarantee inconclusive, but the violations that it
    yielded earlier still count.
3.  A guarantee raises `NotTested` if the history contains nothing for it to check.
4.  A violation is uncertain if lines are missing from the history.
5.  In a run with shortened timeouts, violations are unconfirmed (`checker.conclusions.shortened_timeouts`), unless the
    function has the attribute `rests_on_timing = False`.

The checker never imports user code. The caller passes the functions in.
"""

from __future__ import annotations

import functools
import inspect
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any

from onethrone.checker.facts.fact import Proof
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX, unprefixed
from onethrone.checker.model import results
from onethrone.checker.model.results import Reason, Result
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text import synonyms
from onethrone.checker.violations.findings import Findings

MESSAGE_MAX = 1000
"""Maximum length of a violation's message, in characters."""
OPS_MAX = 100
"""Maximum number of ops that are stored with a violation."""
COUNTED_MAX = 100_000
"""A custom guarantee is stopped after this many violations."""

RESTS_ON: tuple[Proof, ...] = ("presence", "lines")
"""What the proof of a custom violation depends on. It may rely on any op, so no line may be missing."""


@dataclass(frozen=True)
class Violation:
    """A violation of a guarantee. A custom guarantee sets `message` and `ops`, and Onethrone fills in the rest.

    Example:
        >>> Violation("put 7 is missing from the final read", ops=[]).message
        'put 7 is missing from the final read'
    """

    message: str
    """A human-readable description of what happened."""
    ops: Sequence[Op] = field(default=(), repr=False)
    """The ops that prove the violation. The latest of them determines its time."""
    _: KW_ONLY
    guarantee: str = ""
    """The name of the violated guarantee."""
    code: str = ""
    """The stable name of the violation type, such as `two-leaders`. For a custom guarantee, `own:` plus its name."""
    servers: Sequence[str] = ()
    """The hosts involved. Defaults to the hosts of the ops."""
    time_s: float | None = None
    """When the violation happened, in seconds since the start of the run."""
    numbers: Mapping[str, float] = field(default_factory=dict)
    """For built-in guarantees, the numbers in the message by name, such as `epoch` or `lost`."""
    group: str | None = None
    """For built-in guarantees, the group in which the violation happened, if the system has several leaders."""


class NotTested(Exception):
    """Raise this in a custom guarantee if the history contains nothing to check. It is then reported as not tested."""


GuaranteeFunction = Callable[[Iterable[Op]], Iterable[Violation] | None]
"""The signature of a custom guarantee."""

CustomGuarantees = Mapping[str, GuaranteeFunction | Result]
"""Maps each custom guarantee's name to its function, or to a ready-made result to use instead."""


class _Ops(Iterable[Op]):
    """The ops of a history as a custom guarantee sees them. They can be iterated more than once."""

    def __init__(self, ops: Iterable[Op]) -> None:
        self._ops = ops

    def __iter__(self) -> Iterator[Op]:
        yield from unprefixed(self._ops)


def with_ops(violations: Sequence[results.ViolationRecord], ops: Iterable[Op]) -> list[Violation]:
    """Converts stored violations to public `Violation` objects, replacing op indexes with the ops themselves.

    `ops` is the history. It is only read if some violation refers to an op.
    """
    indexes = {index for violation in violations for index in violation.ops}
    by_index = {op.index: op for op in ops if op.index in indexes} if indexes else {}
    return [
        Violation(
            violation.message,
            [by_index[index] for index in violation.ops if index in by_index],
            guarantee=violation.guarantee,
            code=violation.code,
            servers=violation.servers,
            time_s=violation.time / 1e9,
            numbers=synonyms.SynonymDict(violation.numbers),
            group=violation.group,
        )
        for violation in violations
    ]


def not_checked(name: str, why: str) -> Result:
    """Returns an inconclusive result for a custom guarantee whose function could not be loaded."""
    return Result(name, "unknown", inconclusive=[Reason("guarantee-not-loaded", why)])


def description_of(code: Any) -> str:
    """Returns the first paragraph of the docstring of a function or class, as one line."""
    while isinstance(code, functools.partial):
        code = code.func
    return _one_line(inspect.cleandoc(getattr(code, "__doc__", None) or "").partition("\n\n")[0])


def check_guarantees(guarantees: CustomGuarantees, ops: Iterable[Op], table: Table) -> dict[str, Result]:
    """Runs the custom guarantees, and returns their results by name.

    A guarantee that the `run` op lists, but that is missing from `guarantees`, gets an inconclusive result.

    Args:
        guarantees: The custom guarantees that were loaded.
        ops: The history in file order, with unparsed values. It is read at least once for each function.
        table: The run's table of facts.
    """
    by_name = {
        name: not_checked(name, "this custom guarantee was not loaded; run `onethrone check` to check it")
        for name in table.run.custom_guarantees
    }
    for name, guarantee in guarantees.items():
        by_name[name] = guarantee if isinstance(guarantee, Result) else _run(name, guarantee, _Ops(ops), table)
    return by_name


def _run(name: str, function: GuaranteeFunction, ops: Iterable[Op], table: Table) -> Result:
    """Calls one custom guarantee on the ops, and returns its result.

    A failed `assert` becomes a violation, and `NotTested` marks the guarantee as not tested. Any other exception except
    KeyboardInterrupt makes the result inconclusive.
    """
    findings = Findings(table, name, getattr(function, "rests_on_timing", True))
    reasons, untested = [], None
    try:
        for violation in _iterable(function(ops)):
            findings.append(_converted(violation, name, table.run, table.last_time), RESTS_ON)
            if findings.count == COUNTED_MAX:
                break
    except NotTested as error:
        untested = _one_line(str(error)) or "the history contains nothing for this guarantee to check"
    except AssertionError as error:
        findings.append(_converted(Violation(describe_error(error)), name, table.run, table.last_time), RESTS_ON)
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001 - also sys.exit(), pytest.fail() and pytest.skip()
        reasons.append(Reason("guarantee-failed", f"the guarantee raised {describe_error(error)}"))
    result = findings.result({}, reasons, untested)
    result.description = description_of(function)
    return result


def _iterable(outcome: Any) -> Iterable[Any]:
    """Returns a custom guarantee's return value as an iterable of violations.

    Accepts None, a single `Violation` or an iterable, and raises TypeError for anything else.
    """
    if outcome is None:
        return ()
    if inspect.iscoroutine(outcome):
        outcome.close()  # Avoids a "never awaited" warning on top of the TypeError below.
    if isinstance(outcome, str) or not isinstance(outcome, Iterable | Violation):
        raise TypeError(f"a guarantee must yield Violations, but this one returned {type(outcome).__name__}")
    return [outcome] if isinstance(outcome, Violation) else outcome


def _converted(violation: Any, name: str, run: RunOp, end: int) -> results.ViolationRecord:
    """Validates a violation that the custom guarantee `name` yielded, and converts it to the stored form.

    `end` is the time of the history's last op, in ns. It caps the violation's time, and is the default if the violation
    has neither a time nor ops. Raises TypeError if `violation` or its ops have the wrong type.
    """
    if not isinstance(violation, Violation):
        raise TypeError(f"a guarantee must yield onethrone.Violation(message, ops), not {type(violation).__name__}")
    ops = [violation.ops] if isinstance(violation.ops, Op) else list(violation.ops)
    if not all(isinstance(op, Op) for op in ops):
        raise TypeError("the ops of a Violation must be ops from the history")
    time = max((op.time for op in ops), default=end) if violation.time_s is None else round(violation.time_s * 1e9)
    indexes = sorted({op.index for op in ops})
    hosts = {*violation.servers} or {op.server or str(op.process) for op in ops}
    return results.ViolationRecord(
        name,
        _one_line(str(violation.message)).rstrip(".") or "no message given",
        indexes if len(indexes) <= OPS_MAX else [*indexes[: OPS_MAX - 1], indexes[-1]],
        [host for host in run.ensemble if host in hosts],
        [],
        min(max(0, time), end),
        code=f"{PREFIX}{name}",
        severity="high",
    )


def describe_error(error: BaseException) -> str:
    """Formats an exception from user code as one line, followed by the user's file name and line number."""
    frames = [
        (frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith(("onethrone.", "importlib"))
    ]
    places = [f" ({file.rpartition('/')[2]}:{line})" for file, line in frames if file == frames[0][0]]
    return _one_line(f"{type(error).__name__}: {error}".removesuffix(": ")) + "".join(places[-1:])


def _one_line(text: str) -> str:
    """Collapses whitespace, escapes unprintable characters, and truncates the text to `MESSAGE_MAX` characters."""
    line = " ".join(text[: 10 * MESSAGE_MAX].split())
    line = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in line)
    return line if len(line) <= MESSAGE_MAX else f"{line[:MESSAGE_MAX]}..."
