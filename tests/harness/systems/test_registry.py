"""Systems are found by name, or by where their plug-ins are; one that is not there is refused with what to do."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from onethrone.declarations.systems import SystemLoader, Unlisted
from onethrone.extension import Named
from onethrone.harness import UsageError
from onethrone.harness.systems import conformance, registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.onethrone_system import Onethrone, OnethroneEvents
from onethrone.harness.systems.reports import HostTime, ProcessStarted, ProcessStopped, StateReport, UnreadableLine
from onethrone.plugin import Plugin
from tests.support.paths import ROOT
from tests.support.plugins import installed_plugins
from tests.toys.claimant import Claimant

THREE = Ensemble({f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}") for sid in (1, 2, 3)})


def test_a_system_is_found_by_its_name_or_by_its_class() -> None:
    assert "onethrone" in registry.names()
    assert registry.load("onethrone") is Onethrone
    assert registry.load("tests.toys.claimant:Claimant") is Claimant


@pytest.mark.needs_plugins
def test_every_system_that_is_named_answers_before_there_are_hosts() -> None:
    for name in registry.names():
        system = registry.create(name, None, THREE)
        assert system.profile().name == name
        assert len({system.server(host).identity for host in THREE.nodes}) == 3
        assert all(system.server(host).unsupported_faults is not None for host in THREE.nodes)
        conformance.check_profile(system)
        conformance.check_servers(system, list(THREE.nodes))


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("zookeper", "unknown system 'zookeper' (available: "),
        ("tests.toys.nowhere:Claimant", "cannot be imported"),
        ("tests.toys.claimant:Nobody", "tests.toys.claimant has no class 'Nobody'"),
        ("tests.toys.claimant:SERVER", "is not a valid system"),
        ("tests.toys.claimant:", "is not a valid system"),
    ],
)
def test_what_is_no_system_is_refused_with_what_there_is(name: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        registry.load(name)
    assert message in str(caught.value)


def loaded(name: str, folder: Path, *, python_path: str) -> str:
    """The class that a new process in this folder loads for a name."""
    code = "import sys; sys.path.remove(''); from onethrone.harness.systems import registry; "
    command = [sys.executable, "-c", code + f"print(registry.load({name!r}))"]
    environment = {**os.environ, "PYTHONPATH": python_path}
    return subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=60)


@pytest.mark.slow
def test_a_plug_in_of_the_working_directory_is_found_by_the_installed_command(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text("from tests.toys.claimant import Claimant as Mine\n")
    assert "tests.toys.claimant.Claimant" in loaded("mine:Mine", tmp_path, python_path=str(ROOT))


def test_an_installed_plug_in_is_found_by_its_entry_point() -> None:
    systems = (Named("toy", lambda: Claimant), Unlisted("hidden-toy", lambda: Claimant))
    with installed_plugins(Plugin(name="toys", summary="", systems=systems)):
        assert registry.load("toy") is registry.load("hidden-toy") is Claimant
        assert {"toy", "hidden-toy"}.intersection(registry.names()) == {"toy"}
        assert [registry.plugins_of(name) for name in ("toy", "onethrone", "a.b:C")] == [("toys",), (), ()]
    registry.load.cache_clear()


def test_a_loader_takes_the_files_that_have_its_key(tmp_path: Path) -> None:
    (tmp_path / "toy.toml").write_text("toy = true")
    (tmp_path / "other.toml").write_text("start = 'true'")
    loader = SystemLoader(noun="toy file", load=lambda _: Claimant, key="toy", names_in_folder=("toy.toml",))
    with installed_plugins(Plugin(name="toys", summary="", system_loaders=(loader,))):
        file = registry.file_in_folder(str(tmp_path))
        assert (registry.load(file), registry.plugins_of(file)) == (Claimant, ("toys",))
        assert "toys" not in registry.plugins_of(str(tmp_path / "other.toml"))


def test_only_a_system_whose_core_the_simulator_runs_is_simulated() -> None:
    assert registry.is_simulated("onethrone")
    assert not registry.is_simulated("zookeeper")
    assert not registry.is_simulated("tests.toys.claimant:Claimant")
    assert not registry.is_simulated("a plug-in of somebody else's")


def test_a_report_becomes_an_op_with_sids_in_place_of_the_systems_own_ids() -> None:
    at = HostTime(5)
    sid_of = {"a": 1, "b": 2}
    follows = StateReport(at, "FOLLOWING", "b", 7, serving=True)
    assert follows.value(1, sid_of) == {
        "sid": 1, "role": "FOLLOWING", "phase": "broadcast", "leader": 2, "epoch": 7, "established": False,
    }  # fmt: skip
    assert StateReport(at, "FOLLOWING", "a stranger", 7).value(1, sid_of)["leader"] is None, "unknown is nobody"
    assert StateReport(at, "LOOKING").value(2, sid_of)["phase"] is None, "what was not said is not made up"


def test_the_events_of_our_server_are_told_apart_from_lines_that_are_damaged() -> None:
    log = OnethroneEvents()
    state = '{"host_time": 5, "f": "state", "value": {"role": "LEADING", "sid": 2, "leader": 2, "round": 9}}'
    (report,) = log.parse(state)
    assert isinstance(report, StateReport)
    assert (report.at, report.leader) == (HostTime(5), "2")
    assert report.value(2, {"2": 2})["round"] == 9
    assert list(log.parse('{"host_time": 5, "f": "started", "value": {"pid": 1}}')) == [
        ProcessStarted(HostTime(5), {"pid": 1})
    ]
    assert list(log.parse('{"host_time": 5, "f": "stopped", "value": {}}')) == [ProcessStopped(HostTime(5), {})]
    assert list(log.parse("\n")) == []
    for line in (state[:40], state.replace("LEADING", "RULING"), state.replace("5", '"x"'), '"text"', "\x00" * 600):
        (bad,) = log.parse(line)
        assert isinstance(bad, UnreadableLine)
        assert len(bad.line) <= 500
