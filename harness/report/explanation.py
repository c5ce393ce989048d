"""What reruns in the simulator showed: when a failure became inevitable, and how a run that passes differs."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness.report.formatting import visible
from onethrone.harness.results import explanation_file
from onethrone.harness.results.explanation_file import PASSING, FirstDifference, TurningPoint

WIDTH, HEIGHT = 1000, 60
"""The size of the chart in its own units.  The page stretches it."""


def read_explanation(folder: Path | None, end: int) -> dict[str, Any]:
    """What the page shows of `explained.json` in the run's folder.  The run ended at `end`, in nanoseconds."""
    saved = explanation_file.read(folder) if folder is not None else None
    if saved is None:
        return {"turning_point": None, "difference": None}
    return {
        "turning_point": saved.turning_point and _chart(saved.turning_point, end),
        "difference": saved.difference and _difference(saved.difference),
    }


def _chart(turning_point: TurningPoint, end: int) -> dict[str, Any]:
    """The share of failing continuations, as a polyline that ends soon after all of them fail."""
    rose, seeds = turning_point.after > turning_point.before, turning_point.seeds
    if rose:
        end = min(end, max(turning_point.at, turning_point.inevitable_at) * 5 // 4)
    points = [*(point for point in turning_point.points if point[0] < end), (end, seeds)]
    line = " ".join(f"{WIDTH * at / max(end, 1):.1f},{HEIGHT * (1 - failing / seeds):.1f}" for at, failing in points)
    return msgspec.structs.asdict(turning_point) | {
        "line": line,
        "x": round(WIDTH * turning_point.at / max(end, 1), 1),
        "step": visible(turning_point.step),
        "width": WIDTH,
        "height": HEIGHT,
        "rose": rose,
        "inevitable_at": turning_point.inevitable_at,
        "end": end,
    }


def _difference(difference: FirstDifference) -> dict[str, Any]:
    fields = msgspec.structs.asdict(difference)
    texts = {name: visible(fields[name]) for name in ("passing", "server", "here", "there")}
    return fields | texts | {"report": f"{PASSING}/report.html"}
