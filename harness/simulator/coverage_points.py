"""Coverage marks: the rare branches that say so when they are taken, `self.reached("round-jump")`.

The core's tell which parts of the protocol a campaign has seen, the world's which of its cruelties really happened.
What no ensemble of ours can reach, however harsh its world, is listed in `UNREACHABLE`, with who can.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from onethrone import node

UNREACHABLE = {
    "leader-epoch-too-low": "a leader that does not step down for a member shut out, as ZooKeeper's",
    "leader-misbehaved": "a leader with a bug",
    "proposal-again": "a ZooKeeper leader, which may send a transaction in the synchronisation and once more after it",
    "stranger": "a server that is not in the configuration",
    "too-many-unidentified": "somebody who floods a port",
    "truncation-to-the-start-of-an-epoch": "a ZooKeeper leader, which names a snapshot by the start of its epoch",
    "zxid-rollover": "four thousand million transactions in one epoch",
}
"""Tests of the core and of ensembles with real ZooKeeper servers reach these."""


def all_points() -> frozenset[str]:
    """All marks of the core and of the world, as their source has them (the planted bugs' own do not count)."""
    return frozenset(_places())


def neighbors(mark: str) -> list[str]:
    """The other marks of its file, the nearest first.  A run that passes one of them is likely to be close to it."""
    file, line = _places()[mark]
    distances = [(abs(at - line), other) for other, (its, at) in _places().items() if its == file and other != mark]
    return [other for _, other in sorted(distances)]


@cache
def _places() -> dict[str, tuple[Path, int]]:
    """The file and the line of each mark."""
    found = {}
    for folder in (Path(node.__file__).parent, Path(__file__).parent):
        for file in sorted(folder.rglob("*.py")):
            if file.parent.name == "bugs" or ".reached(" not in (source := file.read_text(encoding="utf-8")):
                continue
            for call in ast.walk(ast.parse(source)):
                if (
                    isinstance(call, ast.Call)
                    and isinstance(call.func, ast.Attribute)
                    and call.func.attr == "reached"
                    and call.args
                    and isinstance(call.args[0], ast.Constant)
                ):
                    found[str(call.args[0].value)] = (file, call.lineno)
    return found


def unreached(reached: Iterable[str]) -> list[str]:
    """The marks that could have been reached, and were not."""
    return sorted(all_points().difference(reached, UNREACHABLE))
