"""Coverage points: rare branches that report when they are taken, as in `self.reached("round-jump")`.

Those in the protocol core show which parts of the protocol a campaign has exercised.  Those in the simulator show which
rare accidents really happened.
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
    "too-many-unidentified": "a peer that floods a port",
    "truncation-to-the-start-of-an-epoch": "a ZooKeeper leader, which names a snapshot by the start of its epoch",
    "zxid-rollover": "four billion transactions in one epoch",
}
"""Points that no simulated ensemble can reach, with what it takes. Tests of the core and with ZooKeeper do."""


def all_points() -> frozenset[str]:
    """All coverage points in the sources of the core and the simulator, except those of planted bugs."""
    return frozenset(_locations())


def neighbors(point: str) -> list[str]:
    """The other points of the same source file, nearest first. A run that reaches one is likely close to `point`."""
    file, line = _locations()[point]
    distances = [
        (abs(at - line), other)
        for other, (other_file, at) in _locations().items()
        if other_file == file and other != point
    ]
    return [other for _, other in sorted(distances)]


@cache
def _locations() -> dict[str, tuple[Path, int]]:
    """The file and line of each coverage point."""
    locations = {}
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
                    locations[str(call.args[0].value)] = (file, call.lineno)
    return locations


def unreached(reached: Iterable[str]) -> list[str]:
    """The reachable coverage points that are not in `reached`."""
    return sorted(all_points().difference(reached, UNREACHABLE))
