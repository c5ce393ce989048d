"""Servers of several systems in one ensemble: who can share one, who answers for whom, and what is said of it."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.conclusions.summary import name_systems
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import check
from onethrone.harness import UsageError
from onethrone.harness.cli.commands import main
from onethrone.harness.cli.options import complete_system
from onethrone.harness.plan import checks
from onethrone.harness.plan import system_option as option
from onethrone.harness.plan.file import load
from onethrone.harness.plan.schema import HostsPlan, Plan, system_name, system_of
from onethrone.harness.results.run_op import run_value
from onethrone.harness.systems import mixed, registry
from onethrone.harness.systems.interface import (
    Ensemble,
    Features,
    GuaranteeSpec,
    Node,
    Profile,
    ServerPort,
    Timing,
)
from onethrone.harness.systems.onethrone_system import Onethrone
from onethrone.harness.systems.zookeeper_protocol.settings import PROTOCOL, ZooKeeperSettings
from onethrone.plugins.zookeeper.system import ZooKeeper
from tests.support.paths import HISTORIES

THREE = Ensemble({f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run") for sid in (1, 2, 3)})


class Other(Onethrone):
    """A plug-in of somebody else's that joins ensembles of ZooKeeper's kind."""

    changes: dict[str, Any] = {}  # noqa: RUF012 - each test sets its own

    def profile(self) -> Profile:
        return replace(super().profile(), name="other", title="", **self.changes)


OTHER = f"{__name__}:Other"


def test_each_host_is_answered_for_by_its_own_system() -> None:
    settings = ZooKeeperSettings(tick_ms=300)
    system = mixed.create("zookeeper", {"n2": "onethrone"}, settings, THREE)
    alone = {name: registry.create(name, settings, THREE) for name in ("zookeeper", "onethrone")}
    for host, name in (("n1", "zookeeper"), ("n2", "onethrone"), ("n3", "zookeeper")):
        own = alone[name]
        assert system.server(host).read_files() == own.server(host).read_files()
        assert system.server(host).command == own.server(host).command
        assert system.server(host).logs == own.server(host).logs
        assert system.server(host).unsupported_faults == own.server(host).unsupported_faults
        assert type(system.server(host).parser()) is type(own.server(host).parser())
        assert system.server(host).identity == own.server(host).identity
    profile = system.profile()
    assert profile.name == "onethrone-zookeeper"
    assert not profile.features.simulated
    assert profile.systems == {"n1": "ZooKeeper 3.8.0", "n2": "Onethrone", "n3": "ZooKeeper 3.8.0"}
    assert profile.settings["tick_ms"] == 300
    assert system.profile().clients is not None


def test_a_mix_has_the_events_that_all_have_and_each_host_its_own_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    events = {"elected": (("I won",),), "bored": (("yawn",),)}
    monkeypatch.setattr(Other, "server", lambda self, host: replace(Onethrone.server(self, host), events=events))
    system = mixed.create("zookeeper", {"n2": OTHER}, None, THREE)
    assert list(system.server("n3").events) == ["elected"]
    assert system.server("n1").events == {"elected": (("QuorumPeer] - LEADING",),)}
    assert system.server("n2").events == {"elected": (("I won",),)}


def test_where_one_system_is_left_it_is_that_system_itself() -> None:
    everywhere = dict.fromkeys(THREE.nodes, "zookeeper")
    assert isinstance(mixed.create("onethrone", everywhere, None, THREE), ZooKeeper)
    assert isinstance(mixed.create("onethrone", {}, None, THREE), Onethrone)
    assert system_name(Plan(hosts=HostsPlan(make="lab:3", systems=everywhere))) == "zookeeper"


def test_the_weakest_guarantee_counts_with_the_longest_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    guarantees = (
        GuaranteeSpec("convergence", "within", 2.0, "short"),
        GuaranteeSpec("stepping-down", "reported", 90.0, "long", why="it never does"),
    )
    features = Features(groups=True, protocol=PROTOCOL)
    monkeypatch.setattr(
        Other, "changes", {"guarantees": guarantees, "timing": Timing(detect_s=7.0), "features": features}
    )
    profile = mixed.create("zookeeper", {"n1": OTHER}, ZooKeeperSettings(), THREE).profile()
    actual = {spec.guarantee: spec for spec in profile.guarantees}
    ours = {spec.guarantee: spec for spec in ZooKeeperSettings().deadlines()}
    assert actual["convergence"] == ours["convergence"], "9 s are weaker than 2 s"
    assert actual["stepping-down"] == guarantees[1]
    assert actual["evidence"].kind == "reported", (
        "what one system is silent about is checked, unless another reports it"
    )
    assert (profile.timing.detect_s, profile.features.observers, profile.features.groups) == (7.0, False, True)


def test_a_system_that_only_reports_takes_the_longest_deadline_of_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    guarantees = (
        GuaranteeSpec("convergence", "reported", 2.0, "short", why="it cannot know"),
        GuaranteeSpec("stepping-down"),
    )
    monkeypatch.setattr(Other, "changes", {"guarantees": guarantees})
    actual = {c.guarantee: c for c in mixed.create("zookeeper", {"n1": OTHER}, None, THREE).profile().guarantees}
    longest = ZooKeeper.Settings().deadlines()[0]
    assert actual["convergence"] == replace(longest, kind="reported", why="it cannot know")


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        (
            {"features": Features()},
            "zookeeper and other cannot run in the same cluster: other cannot be mixed with other systems",
        ),
        (
            {"features": Features(protocol="Raft")},
            "zookeeper and other cannot run in the same cluster: they speak different protocols",
        ),
        (
            {"ports": (ServerPort(1),)},
            "zookeeper and other cannot run in the same cluster: they listen on different ports",
        ),
        (
            {"settings": {"tick_ms": 1}},
            "zookeeper and other cannot run in the same cluster: they have different settings",
        ),
    ],
)
def test_systems_that_cannot_share_an_ensemble_are_refused_in_one_sentence(
    monkeypatch: pytest.MonkeyPatch, changes: dict[str, Any], message: str
) -> None:
    monkeypatch.setattr(Other, "changes", changes)
    with pytest.raises(UsageError) as caught:
        mixed.create("zookeeper", {"n3": OTHER}, None, THREE)
    assert str(caught.value) == message


def test_a_planted_bug_is_in_the_servers_that_can_have_it_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Other, "changes", {"features": Features(protocol=PROTOCOL)})
    planted = replace(THREE, bug="half-quorum")
    system = mixed.create("onethrone", {"n1": OTHER}, None, planted)
    assert "half-quorum" in system.profile().features.bugs
    assert "half-quorum" in system.server("n2").command.argv
    assert "half-quorum" not in system.server("n1").command.argv


def test_the_first_op_names_the_system_of_each_host_only_where_there_are_several() -> None:
    def ensemble(by_host: dict[str, str]) -> dict[str, Any]:
        actual: dict[str, Any] = run_value("x", 1, mixed.create("zookeeper", by_host, None, THREE), THREE)["ensemble"]
        return actual

    assert [server["system"] for server in ensemble({"n2": "onethrone"}).values()] == [
        "ZooKeeper 3.8.0", "Onethrone", "ZooKeeper 3.8.0",
    ]  # fmt: skip
    assert not any("system" in server for server in ensemble({}).values())


# ---- plans and the command line --------------------------------------------------------------------------------------


def plan_of(tmp_path: Path, text: str) -> Plan:
    file = tmp_path / "plan.toml"
    file.write_text(text, encoding="utf-8")
    return load(file)


def test_a_plan_names_the_mix_and_gives_it_back(tmp_path: Path) -> None:
    text = "[system.zookeeper]\ntick_ms = 300\n[hosts]\nmake = 'lab:3'\nsystems = { n2 = 'onethrone' }\n"
    plan = plan_of(tmp_path, text)
    assert checks.problems(plan) == []
    assert system_of(plan).profile().name == system_name(plan) == "onethrone-zookeeper"
    assert plan_of(tmp_path, plan.to_toml()) == plan


@pytest.mark.parametrize(
    ("systems", "message"),
    [
        ("{ n4 = 'zookeeper' }", "n4 is not one of the hosts"),
        ("{ n1 = 'zookeper' }", "unknown system 'zookeper' (available: "),
        ("{ n1 = 'tests.toys.claimant:Claimant' }", "claimant cannot be mixed with other systems"),
        ("'zookeeper'", "must be a table of strings, not the string 'zookeeper'"),
    ],
)
def test_a_mix_that_cannot_be_is_refused_with_its_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], systems: str, message: str
) -> None:
    file = tmp_path / "plan.toml"
    file.write_text(f"[hosts]\nmake = 'lab:3'\nsystems = {systems}\n", encoding="utf-8")
    with pytest.raises(SystemExit) as process:
        main(["run", "--plan", str(file), "--results", str(tmp_path / "results")])
    lines = capsys.readouterr().err.splitlines()
    assert process.value.code == 254
    assert len(lines) == 1, lines
    assert f"{file}:3: [hosts] systems: " in lines[0]
    assert message in lines[0]


@pytest.mark.parametrize(
    ("arguments", "system", "by_host"),
    [
        ("zookeeper", "zookeeper", {}),
        ("n1=zookeeper, n2=onethrone", "onethrone", {"n1": "zookeeper", "n2": "onethrone", "n3": "zookeeper"}),
        ("n3=onethrone", "onethrone", {"n3": "onethrone"}),
        ("zookeeper,n3=onethrone", "zookeeper", {"n3": "onethrone"}),
        ("n1=tests.toys.claimant:Claimant,zookeeper", "zookeeper", {"n1": "tests.toys.claimant:Claimant"}),
    ],
)
def test_the_option_changes_the_systems_that_it_names(arguments: str, system: str, by_host: dict[str, str]) -> None:
    plan = Plan(system_settings=ZooKeeperSettings(tick_ms=300), hosts=HostsPlan(systems={"n3": "zookeeper"}))
    actual = option.apply(plan, arguments)
    assert (actual.system, actual.hosts.systems) == (system, by_host)
    assert isinstance(actual.system_settings, ZooKeeperSettings)
    assert actual.system_settings.tick_ms == 300, "both have this setting"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("zookeper", "unknown system 'zookeper'"),
        ("n1=zookeper", "unknown system 'zookeper'"),
        ("n1=", "'n1=' is missing a host or a system in 'n1='"),
        ("=zookeeper", "is missing a host or a system in '=zookeeper'"),
        ("n1=zookeeper,", "is missing a host or a system in ''"),
        ("zookeeper,onethrone", "names two systems for the whole cluster"),
        ("n1=zookeeper,n1=onethrone", "assigns two systems to n1"),
    ],
)
def test_an_option_that_makes_no_sense_is_refused(arguments: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        option.apply(Plan(), arguments)
    assert str(caught.value).startswith("--system: ")
    assert message in str(caught.value)


def test_the_names_of_systems_are_completed_behind_a_host() -> None:
    assert complete_system(None, None, "zoo") == ["zookeeper"]  # type: ignore[arg-type]
    assert complete_system(None, None, "n1=zookeeper,n2=one") == ["n1=zookeeper,n2=onethrone"]  # type: ignore[arg-type]


# ---- verdicts --------------------------------------------------------------------------------------------------------


def test_a_violation_says_of_which_system_the_servers_are(tmp_path: Path) -> None:
    lines = (HISTORIES / "bad-two-leaders-in-one-epoch.jsonl").read_text(encoding="utf-8").splitlines()
    run = json.loads(lines[0])
    for host, server in run["value"]["ensemble"].items():
        server["system"] = "ZooKeeper 3.8.0" if host == "n1" else "Onethrone"
    history = tmp_path / "history.jsonl"
    history.write_text("\n".join([json.dumps(run), *lines[1:]]) + "\n", encoding="utf-8")
    verdict = check(history)
    (violation,) = [v for v in verdict.violations if v.guarantee == "unique-leader"]
    assert "(Onethrone" in violation.message
    assert violation.message in verdict.summary
    assert verdict.to_dict()["run"]["systems"]["n1"] == "ZooKeeper 3.8.0"
    assert "systems" not in check(HISTORIES / "bad-two-leaders-in-one-epoch.jsonl").run


def test_the_systems_come_from_the_servers_of_a_violation_and_not_from_its_words() -> None:
    violation = ViolationRecord("votes", text := "a voted for a leader (op 3)", [3], ["a"], [], 0)
    assert name_systems(violation, {"a": "A", "leader": "B"}) == f"{text}; servers involved: a (A)"
    assert name_systems(violation, {}) == text
