"""When a failure became inevitable, as a line below the timeline; and the first difference from a run that passes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness.report.formatting import visible
from onethrone.harness.results import explanation
from onethrone.harness.results.explanation import PASSING, FirstDifference, TurningPoint

WIDTH, HEIGHT = 1000, 60
"""Of the drawing, in its own units; the page stretches it."""


def why(folder: Path | None, end: int) -> dict[str, Any]:
    """What the page shows of `explained.json` in the run's folder; `end` is that of the run, in nanoseconds."""
    found = explanation.read(folder) if folder is not None else None
    if found is None:
        return {}
    turned, difference = found.turning_point, found.difference
    return {"why": {"turned": turned and _drawn(turned, end), "difference": difference and _told(difference)}}


def _drawn(turned: TurningPoint, end: int) -> dict[str, Any]:
    """The share of failing continuations, as a polyline that ends soon after all of them fail."""
    rose = turned.after > turned.before
    if rose:
        end = min(end, max(turned.at, turned.inevitable_at) * 5 // 4)
    points = [*(point for point in turned.points if point[0] < end), (end, turned.seeds)]
    line = " ".join(
        f"{WIDTH * at / max(end, 1):.1f},{HEIGHT * (1 - failing / turned.seeds):.1f}" for at, failing in points
    )
    return msgspec.structs.asdict(turned) | {
        "line": line,
        "x": round(WIDTH * turned.at / max(end, 1), 1),
        "step": visible(turned.step),
        "width": WIDTH,
        "height": HEIGHT,
        "rose": rose,
        "inevitable_at": turned.inevitable_at,
        "end": end,
    }


def _told(difference: FirstDifference) -> dict[str, Any]:
    fields = msgspec.structs.asdict(difference)
    texts = {name: visible(fields[name]) for name in ("passing", "server", "here", "there")}
    return fields | texts | {"report": f"{PASSING}/report.html"}
