"""Custom promises: functions from the ops of a history to violations (docs/custom-checks.md).

    def no_put_fails(ops):
        '''Every put succeeds.'''
        for op in ops:
            if op.f == "put" and op.type == "fail":
                yield Violation(f"put {op.value} failed", [op])

The rules:

1.  The op `run` names the run's custom promises.  One that is not checked makes the verdict unknown.
2.  A failed `assert` is a violation.  Any other exception is unknown, but earlier violations still count.
3.  A promise raises `NotTested` if the history has nothing for it to judge.
4.  A violation is in doubt if lines are missing from the history.
5.  In a fast run, violations are unconfirmed (`checker.fast_runs`), unless the function has `rests_on_timing = False`.

The checker imports nobody's code: the caller passes the functions in.
"""

from __future__ import annotations

import functools
import inspect
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any

from onethrone.checker import results, synonyms
from onethrone.checker.facts.fact import Proof
from onethrone.checker.facts.table import Table
from onethrone.checker.findings import Findings
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX, unprefixed
from onethrone.checker.results import Reason, Result
from onethrone.checker.schema import RunOp

MESSAGE_MAX = 1000
OPS_MAX = 100
"""Maximum length of a violation's message, and maximum number of its ops."""
COUNTED_MAX = 100_000
"""A promise is stopped after this many violations."""

RESTS_ON: tuple[Proof, ...] = ("presence", "lines")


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
"""A custom promise."""

CustomGuarantees = Mapping[str, GuaranteeFunction | Result]
"""By name, the function to run, or the result that stands in for it."""


class _Ops(Iterable[Op]):
    """The ops of a history, which a promise may read more than once."""

    def __init__(self, ops: Iterable[Op]) -> None:
        self._ops = ops

    def __iter__(self) -> Iterator[Op]:
        return unprefixed(self._ops)


def with_ops(violations: Sequence[results.Violation], ops: Iterable[Op]) -> list[Violation]:
    """Returns a verdict's violations in the public form.  `ops` is read only if there are any."""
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
    """Returns the result of a promise whose function is not at hand."""
    return Result(name, "unknown", inconclusive=[Reason("guarantee-not-loaded", why)])


def description_of(code: Any) -> str:
    """Returns the first paragraph of the docstring of a function or class, as one line."""
    while isinstance(code, functools.partial):
        code = code.func
    return _one_line(inspect.cleandoc(getattr(code, "__doc__", None) or "").partition("\n\n")[0])


def check_guarantees(guarantees: CustomGuarantees, ops: Iterable[Op], table: Table) -> dict[str, Result]:
    """Returns the results of these promises, and of those that the run names.

    Args:
        guarantees: What is at hand.
        ops: The history in the order of the file, with plain values.  It is read at least once for each function.
        table: The run's table.
    """
    by_name = {
        name: not_checked(name, "this custom guarantee was not loaded; run `onethrone check` to check it")
        for name in table.run.custom_guarantees
    }
    for name, guarantee in guarantees.items():
        by_name[name] = guarantee if isinstance(guarantee, Result) else _run(name, guarantee, _Ops(ops), table)
    return by_name


def _run(name: str, function: GuaranteeFunction, ops: Iterable[Op], table: Table) -> Result:
    findings, reasons, untested = Findings(table, name, getattr(function, "rests_on_timing", True)), [], ""
    try:
        outcome = function(ops)
        for violation in () if outcome is None else _iterable(outcome):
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
    if inspect.iscoroutine(outcome):
        outcome.close()
    if isinstance(outcome, str) or not isinstance(outcome, Iterable | Violation):
        raise TypeError(f"a guarantee must yield Violations, but this one returned {type(outcome).__name__}")
    return [outcome] if isinstance(outcome, Violation) else outcome


def _converted(violation: Any, name: str, run: RunOp, end: int) -> results.Violation:
    if not isinstance(violation, Violation):
        raise TypeError(f"a guarantee must yield onethrone.Violation(message, ops), not {type(violation).__name__}")
    ops = [violation.ops] if isinstance(violation.ops, Op) else list(violation.ops)
    if not all(isinstance(op, Op) for op in ops):
        raise TypeError("the ops of a Violation must be ops from the history")
    time = max((op.time for op in ops), default=end) if violation.time_s is None else round(violation.time_s * 1e9)
    indexes = sorted({op.index for op in ops})
    hosts = {*violation.servers} or {op.server or str(op.process) for op in ops}
    return results.Violation(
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
    """Returns an exception of your code as one line, with the last place in that code which it passed."""
    frames = [
        (frame.f_code.co_filename, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith(("onethrone.", "importlib"))
    ]
    places = [f" ({file.rpartition('/')[2]}:{line})" for file, line in frames if file == frames[0][0]]
    return _one_line(f"{type(error).__name__}: {error}".removesuffix(": ")) + "".join(places[-1:])


def _one_line(text: str) -> str:
    line = " ".join(text[: 10 * MESSAGE_MAX].split())
    line = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in line)
    return line if len(line) <= MESSAGE_MAX else f"{line[:MESSAGE_MAX]}..."
