"""The schedule and the plan that an import guesses, from histories that say what each server logged."""

from __future__ import annotations

import doctest
import json
import re
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.plan import file, written_schedule
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.systems import registry
from onethrone.plugins.etcd.system import Etcd
from onethrone.plugins.incidents import api, guessed_release
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.importer import guess
from tests.support.paths import ROOT

LED_BY_1 = "0 1 started; 0 2 started; 0 3 started; 1 1 leads 1; 1 2 follows 1 1; 1 3 follows 1 1"
ELECTS_2 = "101 2 looks; 101 3 looks; 102 2 leads 2; 102 3 follows 2 2"


def _op(event: str) -> dict[str, Any]:
    """An event is a time in seconds, a sid, and a verb or the kind of a symptom, with its peer's sid."""
    at_s, sid, verb, *rest = event.split()
    state: dict[str, Any] = {"sid": int(sid), "established": verb == "leads"}
    values: dict[str, Callable[[], tuple[str, dict[str, Any]]]] = {
        "leads": lambda: ("state", state | {"role": "LEADING", "leader": int(sid), "epoch": int(rest[0])}),
        "follows": lambda: ("state", state | {"role": "FOLLOWING", "leader": int(rest[0]), "epoch": int(rest[1])}),
        "waits": lambda: ("state", state | {"role": "FOLLOWING"}),
        "looks": lambda: ("state", state | {"role": "LOOKING"}),
        "started": lambda: ("started", {"version": rest[0]} if rest else {}),
        "stopped": lambda: ("stopped", {}),
        "stall": lambda: ("symptom", {"kind": "stall", "duration_s": float(rest[0])}),
    }
    f, value = values.get(verb, lambda: ("symptom", {"kind": verb, "peer": f"n{rest[0]}" if rest else None}))()
    return {"time": round(float(at_s) * 1e9), "process": f"n{sid}", "type": "info", "f": f, "value": value}


def guessed(folder: Path, events: str, run_as: str = "etcd", version: str = "") -> list[dict[str, Any]]:
    imported = {"system": "etcd", "title": "etcd", "started_at_ns": 0, "run_as": run_as, "version": version}
    ensemble = {f"n{sid}": {"sid": sid, "role": "participant"} for sid in (1, 2, 3)}
    run = {"system": "etcd", "ensemble": ensemble, "settings": {}, "faults_known": False, "imported": imported}
    ops: list[dict[str, Any]] = [{"time": 0, "process": "controller", "type": "info", "f": "run", "value": run}]
    ops += sorted(map(_op, events.split(";")), key=lambda op: op["time"])
    (folder / "history.jsonl").write_text("".join(json.dumps({"index": i} | op) + "\n" for i, op in enumerate(ops)))
    guess.write(folder, summarize.summarize_history(folder))
    if not (folder / "schedule.toml").exists():
        return []
    written_schedule.load(folder / "schedule.toml")
    faults: list[dict[str, Any]] = tomllib.loads((folder / "schedule.toml").read_text())["fault"]
    return faults


@pytest.mark.parametrize(
    ("events", "fault_type", "alternative"),
    [
        ("110 1 started; 111 1 follows 2 2", "kill", ""),
        ("100.5 1 stopped; 110 1 started", "stop", ""),
        ("110 1 started; 110 1 no-data", "wipe", ""),
        ("110 1 stall 10; 110 1 follows 2 2", "pause", ""),
        ("110 1 looks; 110.1 1 follows 2 2", "pause", ""),
        ("101 1 lost-quorum; 101 1 looks; 110 1 follows 2 2", "partition", ""),
        ("101 1 lost-quorum; 101 1 waits; 105 1 looks; 110 1 follows 2 2", "partition", ""),
        ("102.5 1 looks; 104.5 1 follows 2 2", "partition", "pause"),
        ("100.9 1 transfer; 101 1 looks; 102 1 follows 2 2", "step-down", ""),
        ("101 2 peer-closed 1; 101 3 peer-refused 1", "kill", "stop"),
        ("101 2 leader-timeout 1", "partition", "pause or host-kill"),
    ],
)
def test_a_lost_leader_becomes_one_fault_on_the_leader(
    events: str, fault_type: str, alternative: str, tmp_path: Path
) -> None:
    (fault,) = guessed(tmp_path, f"{LED_BY_1}; {ELECTS_2}; {events}")
    assert (fault["type"], fault["targets"], fault["until"]) == (fault_type, "leader", "converged")
    comments = (tmp_path / "schedule.toml").read_text().replace("\n# ", " ")
    assert comments.startswith("# This schedule is a guess")
    assert f" A {alternative}" in comments if alternative else "same symptoms" not in comments


@pytest.mark.parametrize(
    ("events", "fault_type"),
    [
        ("100 3 looks; 110 3 follows 1 1", "partition"),
        ("50 3 waits; 100 3 looks; 110 3 waits", "partition"),
        ("100 1 peer-timeout 3; 110 1 peer-back 3", "pause"),
        ("100 1 peer-closed 3; 110 3 started", "kill"),
    ],
)
def test_a_lost_follower_becomes_a_fault_on_a_follower(events: str, fault_type: str, tmp_path: Path) -> None:
    (fault,) = guessed(tmp_path, f"{LED_BY_1}; {events}")
    assert (fault["type"], fault["targets"], "until" in fault) == (fault_type, "follower", False)
    assert 10 < float(fault["for"][:-1]) < 15 if fault_type != "kill" else fault["for"] == "10s"


@pytest.mark.parametrize(
    ("events", "fault_types"),
    [
        ("100 2 peer-closed 1; 110 1 started", ["kill"]),
        ("101 2 leader-timeout 1; 110 1 started", ["kill"]),
        ("110 1 led-before; 110 1 looks; 110.1 1 follows 2 2", ["pause"]),
        ("101 1 led-before; 101 1 looks; 110 1 follows 2 2", ["partition"]),
        ("100 2 started; 100 3 started; 100.5 2 peer-refused 1; 110 1 started", []),
    ],
)
def test_logs_may_begin_after_the_lost_leader_was_elected(events: str, fault_types: list[str], tmp_path: Path) -> None:
    faults = guessed(tmp_path, f"{events}; {ELECTS_2}")
    assert [(fault["type"], fault["targets"]) for fault in faults] == [
        (fault_type, "leader") for fault_type in fault_types
    ]


def test_logs_may_begin_after_a_lost_follower_joined(tmp_path: Path) -> None:
    faults = guessed(tmp_path, "1 3 leader-timeout 1; 1 3 looks; 5 1 peer-timeout 3; 9 3 follows 1 1")
    assert [(fault["type"], fault["targets"]) for fault in faults] == [("partition", "follower")]


def test_a_server_that_had_no_leader_when_the_others_lost_it_was_not_paused(tmp_path: Path) -> None:
    (fault,) = guessed(tmp_path, "0 1 leads 1; 1 3 looks; 9 1 peer-timeout 3; 14 3 follows 1 1")
    assert fault["type"] == "partition"


def test_a_quiet_cluster_and_its_final_shutdown_give_no_schedule(tmp_path: Path) -> None:
    assert guessed(tmp_path, f"{LED_BY_1}; 100 1 stopped; 100.1 2 stopped; 100.2 3 stopped") == []
    assert not (tmp_path / "plan.toml").exists()


def test_a_leader_without_a_quorum_is_not_taken_for_isolated_and_overlaps_are_kept(tmp_path: Path) -> None:
    down = "100 2 stopped; 400 3 stopped; 401 1 lost-quorum; 401 1 looks; 700 2 started; 700 3 started"
    first, second = guessed(tmp_path, f"{LED_BY_1}; {down}; 701 1 leads 2")
    assert (first["type"], first["targets"], first["for"]) == ("stop", "follower", "30s")
    assert (second["targets"], second["with"], second["at"], second["for"]) == (
        "follower except @f1",
        "f1",
        "15s",
        "15s",
    )


def test_a_fault_on_the_next_leader_waits_until_there_is_one(tmp_path: Path) -> None:
    stops = "100.5 1 stopped; 105 2 stopped; 106 3 looks; 110 1 started; 111 3 leads 3; 112 2 started"
    _, second = guessed(tmp_path, f"{LED_BY_1}; {ELECTS_2}; {stops}")
    assert (second["targets"], second["with"], second["after"]) == ("leader", "f1", "converged")


def test_the_same_follower_is_hit_again_and_a_long_incident_is_cut(tmp_path: Path) -> None:
    restarts = "; ".join(f"{at_s} 3 stopped; {at_s + 5} 3 started" for at_s in range(100, 2000, 100))
    faults = guessed(tmp_path, f"{LED_BY_1}; {restarts}")
    assert [fault["targets"] for fault in faults[:2]] == ["follower", "follower preferring @f1"]
    assert len(faults) == guess.FAULTS_MAX
    assert "omits 7 other faults" in (tmp_path / "schedule.toml").read_text().replace("\n# ", " ")


@pytest.mark.parametrize(("logged", "planned"), [("3.4.16", "3.4.16"), ("3.3.11", ""), ("", "")])
def test_the_plan_has_the_release_of_the_logs_if_a_run_can_use_it(logged: str, planned: str, tmp_path: Path) -> None:
    guessed(tmp_path, f"{LED_BY_1}; 100 3 started", version=logged)
    plan = file.load(tmp_path / "plan.toml")
    assert (plan.system, plan.hosts.make, getattr(plan.system_settings, "version", "")) == ("etcd", "lab:3", planned)


def test_a_system_that_no_run_can_start_gets_a_schedule_without_a_plan(tmp_path: Path) -> None:
    assert guessed(tmp_path, f"{LED_BY_1}; 100 3 started", run_as="")
    assert not (tmp_path / "plan.toml").exists()


@pytest.mark.parametrize(("system", "fault_type"), [("etcd", "remove-member"), ("nats", "stop"), ("nomad", "stop")])
def test_the_nearest_fault_stands_in_for_one_that_its_system_cannot_have(
    system: str, fault_type: str, tmp_path: Path
) -> None:
    assert [fault["type"] for fault in guessed(tmp_path, f"{LED_BY_1}; 100 1 removed 3", system)] == [fault_type]
    assert (tmp_path / "plan.toml").exists()
    comments = (tmp_path / "schedule.toml").read_text().replace("\n# ", " ")
    assert ('The logs suggest type = "remove-member"' in comments) == (fault_type == "stop")


RARE_FAULTS = (
    f"{LED_BY_1}; 100.9 1 transfer; 101 1 looks; {ELECTS_2}; 102 1 follows 2 2; 200 2 peer-unresolved 3; "
    "300 3 disk-full; 400 3 started; 400 3 no-data; 500 3 stopped; 501 3 started; 900 2 removed 1"
)
"""Logs that suggest the faults that not every system can have, and a wipe, which cannot follow a full disk."""


@pytest.mark.slow
# Even a dry run of NATS fetches its release.
@pytest.mark.parametrize("system", sorted({known.run_as for known in registry.log_formats()} - {"", "nats"}))
def test_every_system_that_we_can_start_gets_a_plan_that_a_run_accepts(system: str, tmp_path: Path) -> None:
    faults = guessed(tmp_path, RARE_FAULTS, system)
    suggested = {fault["type"] for fault in faults}
    suggested |= set(
        re.findall(r'suggest type = "(\S+)"', (tmp_path / "schedule.toml").read_text().replace("\n# ", " "))
    )
    assert suggested >= {"step-down", "dns", "disk-full", "wipe", "remove-member"}
    plan = file.load(tmp_path / "plan.toml")
    assert (plan.system, len(dry_run(plan).schedule.faults)) == (system, len(faults))


def test_only_the_release_of_an_import_gives_way_to_the_nearest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Etcd, "releases", lambda _: ["3.4.15", "3.4.16"])
    guessed(tmp_path, f"{LED_BY_1}; 100 3 started", version="3.4.23")
    plan = file.load(tmp_path / "plan.toml")
    assert guessed_release.with_available_release(plan, tmp_path / "plan.toml") == (plan, [])
    (tmp_path / "incident.json").write_text("{}")
    changed, (notice,) = guessed_release.with_available_release(plan, tmp_path / "plan.toml")
    assert (getattr(changed.system_settings, "version", ""), "3.4.23" in str(notice)) == ("3.4.16", True)
    assert doctest.testmod(guessed_release) == (0, 1)


@pytest.mark.slow
def test_the_walk_through_guesses_the_schedule_that_its_page_shows(tmp_path: Path) -> None:
    run = api.import_logs(*sorted((ROOT / "examples/incident").glob("*.log")), results=tmp_path)
    page = (ROOT / "docs/incidents.md").read_text()
    assert (run.folder / "schedule.toml").read_text() in page
    assert (ROOT / "examples/incident/test_returning_follower.py").read_text().split('"""\n\n')[1] in page
