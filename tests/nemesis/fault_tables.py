"""The tables in the docs that are made from the code.  `python -m tests.nemesis.fault_tables` updates them."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping

import msgspec

from onethrone.nemesis import grudges, targets
from onethrone.nemesis.faults import KINDS, WHEN_BOUNDS
from onethrone.nemesis.kinds.interface import PORT, Param, When
from tests.support.paths import ROOT

PAGES = (ROOT / "docs/faults.md", ROOT / "docs/schedules.md")
WHEN_FIELDS = {
    "event": "the event, one that the system under test has",
    "server": "whose event: a target, as it is at `at_s`; without it, any server",
    "nth": "how many times that server has to report it",
    "after_ms": "milliseconds from the event to the start of the fault",
    "within_s": "seconds from `at_s` in which the event has to come",
    "blocks": "with `true`, the rest of the schedule waits for the event too, so later times count from it",
}


def tables() -> dict[str, list[str]]:
    """The rows of each table, by its header."""
    return {
        "| kind | what goes wrong | needs | effects | parameters |": [
            f"| `{kind.name}` | {kind.doc} | {kind.needs or '-'} | {kind.effect} | {_params(kind.params)} |"
            for kind in KINDS.values()
        ],
        "| target | which servers |": _first_lines(targets.TARGETS),
        "| target | with a lease |": _first_lines(targets.WITH_A_LEASE),
        "| shape | which links |": _first_lines(grudges.SHAPES),
        "| field of `when` | meaning |": [
            f"| `{name}` | {doc}{_when_bounds(name)} |" for name, doc in WHEN_FIELDS.items()
        ],
    }


def updated(page: str) -> str:
    """The text of a page, with today's rows in each of these tables."""
    rows = tables()
    table = re.compile(rf"^({'|'.join(map(re.escape, rows))})\n([-|]+)\n(?:\|.*\n)*", re.MULTILINE)
    return table.sub(lambda match: "\n".join([match[1], match[2], *rows[match[1]], ""]), page)


def _params(params: Mapping[str, Param]) -> str:
    return "; ".join(f"`{name}`: {_bounds(param)}" for name, param in params.items() if param != PORT) or "-"


def _bounds(param: Param) -> str:
    bounds = ", ".join(param.choices) or ("text" if param.text or param.target else f"{param.low:g} to {param.high:g}")
    return f"{param.doc} ({bounds}{', optional' if param.optional else ''})"


def _when_bounds(name: str) -> str:
    low, high = WHEN_BOUNDS.get(name, (0, 0))
    return f" ({low:g} to {high:g}; default {msgspec.structs.asdict(When(''))[name]:g})" if high else ""


def _first_lines(functions: Mapping[str, object]) -> list[str]:
    return [f"| `{name}` | {(inspect.getdoc(value) or '').splitlines()[0]} |" for name, value in functions.items()]


if __name__ == "__main__":
    for path in PAGES:
        path.write_text(updated(path.read_text(encoding="utf-8")), encoding="utf-8")
