"""The events that follow from patterns (the rules of plugins/system_files/events.py)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.plugins.system_files.events import from_patterns


@pytest.mark.parametrize(
    ("pattern", "lines"),
    [
        (r"\[raft\] leads? in (?<epoch>\d+)$", [["[raft] lead", " in "]]),
        ("campaign (?P<epoch>.+)\n[Ee]lection won", [["campaign "], ["lection won"]]),
        ("took over|won the election", [["won the election"]]),
        ({"when": "raft.role == 'boss' && id == `21450`"}, [['"role"', '"boss"', '"id"', "21450"]]),
        ({"when": "role == 'boss' && !stale"}, None),
        ({"epoch": "term"}, None),
        ("(?i)became leader", None),
        ("became [[:upper:]]+", None),
        (r"became \pL+", None),
        (r"L(?P<epoch>\d+)", None),
        ("my state is [23]", None),  # a follower's line has that text, too
        (".".join(["many"] * 9), None),
    ],
)
def test_an_event_is_what_a_pattern_spells_out(pattern: Any, lines: list[list[str]] | None) -> None:
    assert from_patterns({"leads": (pattern,), "follows": ("my state is 1",)}).get("elected") == lines


@pytest.mark.parametrize(("poll", "implied"), [("", {"elected": [["n1 leads"]]}), ('poll.command = "status"', {})])
def test_the_files_own_events_win_and_a_poll_gives_none(tmp_path: Path, poll: str, implied: dict[str, Any]) -> None:
    patterns = 'patterns = { leads = "{id} leads", no_leader = "campaigning" }'
    (tmp_path / "thing.toml").write_text(f'start = "thing"\nevents.looking = "timeout"\n{patterns}\n{poll}')
    system = registry.create(str(tmp_path / "thing.toml"), None, Ensemble({"n1": Node("n1", 1)}))
    assert system.server("n1").events == {"looking": [["timeout"]], **implied}
