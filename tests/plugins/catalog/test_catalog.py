"""The files of the catalog: each is a valid and short example, and understands its system's real log."""

from __future__ import annotations

import ast
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.plugins.system_files import catalog, schema
from tests.harness.systems.excerpts import LOGS, create, reports, states_of

FILES = list(catalog.systems().values())


@pytest.mark.slow
@pytest.mark.parametrize("file", FILES, ids=catalog.name_of)
def test_a_file_is_a_short_and_valid_example(file: Path) -> None:
    lines = file.read_text().splitlines()
    assert len(lines) < (195 if "[replication]" in lines else 115)  # it describes its coordinators too
    assert max(map(len, lines)) <= 120
    assert lines[0].startswith("# ")
    assert "unique-leader" in schema.read(file).guarantees or "[replication]" in lines
    for count in (3, 5):
        assert create(catalog.name_of(file), count).server(f"n{count}").read_files()


@pytest.mark.parametrize("script", sorted(FILES[0].parents[1].glob("*/[a-z]*_*.py")), ids=lambda script: script.name)
def test_a_script_is_used_and_has_the_syntax_of_python_3_9(script: Path) -> None:
    assert any(f'"{script.name}"' in file.read_text() for file in script.parent.glob("*.toml"))
    ast.parse(script.read_text(), feature_version=(3, 9))


@pytest.mark.parametrize(
    ("name", "states"),
    [
        ("mongodb", ["FOLLOWING n3 2", "LEADING n2 3", "LOOKING", "FOLLOWING n3 4"]),
        ("nomad", ["FOLLOWING n1 10", "LOOKING", "LEADING n2 11", "LOOKING", "FOLLOWING n1 12"]),
        ("consul", ["FOLLOWING n3 16", "LOOKING", "LEADING n2 18", "LOOKING", "FOLLOWING n3 21"]),
    ],
)
def test_a_real_log_is_understood(name: str, states: list[str]) -> None:
    assert states_of(name)[-len(states) :] == states


@pytest.mark.parametrize(("name", "term"), [("mongodb", 3), ("nomad", 11), ("consul", 18)])
def test_a_leadership_between_two_polls_is_seen(name: str, term: int) -> None:
    assert states_of(name, polls=False)[-2:] == [f"LEADING n2 {term}", "LOOKING"]


@pytest.mark.parametrize(("name", "port"), [("consul", 8500), ("mongodb", 27017), ("nomad", 4646)])
def test_endpoints_lead_to_the_port_for_clients(name: str, port: int) -> None:
    assert create(name).profile().default_port == port


def test_a_dry_run_of_mongodb_is_no_vote() -> None:
    votes = [(report.granted.epoch, report.granted.leader) for report in reports("mongodb") if report.granted]
    assert votes == [(2, "10.42.0.3:27017"), (3, "10.42.0.2:27017")]


@pytest.mark.parametrize("name", ["mongodb", "nomad", "consul"])
def test_each_event_is_in_the_real_log(name: str) -> None:
    system, log = create(name), (LOGS / f"{name}.log").read_text()
    events = system.server("n2").events
    assert [text for lines in events.values() for line in lines for text in line if text not in log] == []


@pytest.mark.parametrize(
    ("count", "settings", "deadline_s"),
    [(5, {}, 45), (3, {"version": "5.3.2"}, 75), (5, {"version": "7.0"}, 105), (3, {"all_from_8": False}, 75)],
)
def test_an_old_mongodb_may_wait_for_each_absent_member(count: int, settings: dict[str, Any], deadline_s: int) -> None:
    nodes = {f"n{sid}": Node(f"n{sid}", sid) for sid in range(1, count + 1)}
    system = registry.create("mongodb", registry.load("mongodb").Settings(**settings), Ensemble(nodes))
    deadlines = {spec.guarantee: spec.deadline_s for spec in system.profile().guarantees}
    assert deadlines["convergence"] == deadline_s + 2, "with the time of two polls"
