"""A fault type that is written as `docs/writing-a-fault.md` says, with nothing but the code on that page."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from onethrone.checker.history import Op
from onethrone.harness import UsageError
from onethrone.harness.hosts.injector_archive import check_actions
from onethrone.harness.report.events.faults import fault_clause
from onethrone.harness.report.faults import style
from onethrone.harness.reproduce.shrink import passes
from onethrone.harness.reproduce.shrink.search import Case, Search
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.harness.simulator.parameters import SimulationParameters, generate_parameters, simulated_fault_types
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import FAULT_TYPES, DeclarationError, FaultSpec, check, default_fault_types, resolve
from onethrone.nemesis.schedule import Schedule, parse
from onethrone.nemesis.targets import ClusterView
from tests.support.documented_fault import FAULT_TYPE_SOURCE, package_with_the_fault_type, registered_fault_type
from tests.support.generated_schedules import generate
from tests.support.simulated import Ensemble

FAULT = FaultSpec("f1", "no-route", 1.0, 4.0, "leader", "isolate")
SCHEDULE = Schedule(
    seed=7, servers=3, faults=(FAULT,), warm_up_s=1.0, majority_at_s=20.0, full_recovery_at_s=25.0, duration_s=30.0
)
VIEW = ClusterView(servers=("n1", "n2"), leader="n2")
SIMULATION = 'simulation = "Partition"'


@pytest.fixture
def fault_type() -> Iterator[str]:
    with registered_fault_type() as name:
        yield name


def test_the_generator_picks_it_and_its_schedule_is_read_again(fault_type: str) -> None:
    generated = generate(7, 5, fault_types=(fault_type, "kill"))
    assert {fault.type for fault in generated.faults} == {fault_type, "kill"}
    for fault in generated.faults:
        check(fault)
    assert parse(generated.to_json()) == generated


def test_it_changes_no_seed_that_does_not_ask_for_it() -> None:
    def generated() -> object:
        return generate(7, 5), [generate_parameters(seed).fault_types for seed in range(300)]

    before = generated()
    with registered_fault_type(FAULT_TYPE_SOURCE.replace("others =", "deposing =")):
        assert generated() == before


def test_the_senders_are_asked_for_its_action(fault_type: str) -> None:
    resolved = resolve(replace(FAULT, shape="deaf"), VIEW, seed=1)
    assert resolved.effects == [{"drops": {"n2": ["n1"]}}]
    [(host, request)] = resolved.requests({"n1": ["10.0.0.1"], "n2": ["10.0.0.2"]}).items()
    assert (host, request["do"], list(request["links"])) == ("n1", "route", ["10.0.0.2"])
    assert "port" not in FAULT_TYPES[fault_type].params, "its action would block every port"


def test_the_simulator_injects_and_undoes_it(fault_type: str) -> None:
    ensemble = Ensemble(servers=3)
    leader = ensemble.settle()
    ensemble.run_faults(FAULT)
    ensemble.until(lambda: ensemble.is_in_force("f1"))
    paths = [path for ends, path in ensemble.world.network.paths.items() if leader in ends and ends[0] != ends[1]]
    assert all(path.blocked for path in paths)
    ensemble.until(lambda: ensemble.is_over("f1"))
    assert not any(path.blocked for path in paths)


def test_a_whole_run_with_it_keeps_its_guarantees_and_its_report_names_it(fault_type: str) -> None:
    run = simulate(7, servers=3, schedule=SCHEDULE)
    assert not run.violated
    [fault] = Timeline.of(run.ops).faults.values()
    assert (fault.type, style(fault), fault.outcome) == (fault_type, "partition", "verified")


def search(case: Case, fails: Callable[[Case], bool]) -> Case:
    shrinking = Search(case, lambda case: case.seeds if fails(case) else ())
    shrinking.run(passes.choose())
    return shrinking.best


def test_the_shrinker_makes_it_simpler_and_keeps_it_where_it_has_to(fault_type: str) -> None:
    case = Case(SCHEDULE, (7,), SimulationParameters())
    assert search(case, lambda case: bool(case.faults)).faults[0].type == "kill"
    shrunk = search(case, lambda case: [fault.type for fault in case.faults] == [fault_type]).faults[0]
    assert (shrunk.for_s or 0) < 4.0


@pytest.mark.needs_plugins
def test_an_explanation_and_the_page_on_faults_name_it(fault_type: str) -> None:
    from tests.support import reference

    op = Op(0, 1, "nemesis", "ok", fault_type, resolve(FAULT, VIEW, seed=1).value("start"))
    assert "n1 is isolated from n2" in fault_clause(*Timeline.of([op]).faults.values())
    assert f"| `{fault_type}` |" in reference.updated(reference.PAGES["faults"].read_text(encoding="utf-8"))


def test_the_simulator_refuses_a_fault_type_without_a_simulation_and_never_generates_it() -> None:
    source = FAULT_TYPE_SOURCE.replace(SIMULATION, "default_use = DefaultUse.ALWAYS").replace(
        "import FaultTemplate", "import DefaultUse, FaultTemplate"
    )
    with registered_fault_type(source) as fault_type:
        assert fault_type in default_fault_types(plugins=["routes"])
        assert fault_type not in default_fault_types()
        assert fault_type not in simulated_fault_types()
        assert not any(fault_type in generate_parameters(seed).fault_types for seed in range(50))
        with pytest.raises(UsageError, match=f"f1: {fault_type} cannot be simulated"):
            simulate(7, servers=3, schedule=SCHEDULE)


@pytest.mark.parametrize(
    ("old", "new", "says"),
    [
        ("doc =", "text =", "written.NoRoute: it has no `doc`"),
        ('"no-route"', '"kill"', "'kill' is already registered"),
        ('"drops"', '"dropped"', "unknown effect 'dropped'; use one of down, paused"),
        ('"drops"', '"paused"', "the effect of a network fault must be drops or degraded"),
        ('{"do": "route"}', '{"run": "route"}', "its `request` has no `do`"),
        ('{"do": "route"}', '{"do": "net"}', "it has no `link`"),
        ("others =", "rest =", "it can never be generated"),
        ('"follower", "isolate"', '"follower"', "it generates an invalid fault: no-route needs one of these shapes"),
        ("OnLinks", "OnServers", "derive it from OnLinks; it has no `start_verbs`.*; it has no `stop_verbs`"),
        ("test=", "builds_on=", "its backend 'routes' has no `test`"),
        ('"routes"', '"nft"', "a different backend is already named 'nft'"),
        ("network=True", 'prepare="tables"', "it needs `needs_own_server`"),
    ],
)
def test_a_wrong_declaration_is_refused_at_once(old: str, new: str, says: str) -> None:
    with pytest.raises(DeclarationError, match=says), registered_fault_type(FAULT_TYPE_SOURCE.replace(old, new)):
        pass


def test_a_missing_action_or_fault_model_is_named() -> None:
    with registered_fault_type(FAULT_TYPE_SOURCE.replace(SIMULATION, 'simulation = "Rift"')):
        with pytest.raises(
            DeclarationError, match="no-route: no injector action handles 'route'; available actions: net, "
        ):
            check_actions(["routes"])
        with pytest.raises(DeclarationError, match="no-route: unknown fault model 'Rift'; choose from: Kill, "):
            simulate(7, servers=3, schedule=SCHEDULE)


def test_a_host_uses_the_first_back_end_that_it_has() -> None:
    source = FAULT_TYPE_SOURCE.replace("(ROUTES,)", "(ROUTES, NFT)").replace("import Backend", "import NFT, Backend")
    with registered_fault_type(source) as name:
        fault_type, (first, second) = FAULT_TYPES[name], FAULT_TYPES[name].backends
        assert fault_type.backend_on({"routes": "", "nft": ""}) == first
        assert fault_type.backend_on({"routes": "no ip", "nft": ""}) == second
        assert SCHEDULE.refusals(
            {"n1": {"routes": "no ip", "nft": ""}, "n2": {"routes": "no ip", "nft": "no nft"}}
        ) == ["n2 cannot inject no-route (f1): no ip; no nft"]


def test_an_explanation_of_a_fault_type_that_this_program_does_not_know_says_what_it_can() -> None:
    value = {"fault": "f1", "step": "start", "hosts": ["n1"], "effects": []}
    op = Op(0, 1, "nemesis", "ok", "meteor", value)
    assert "meteor of n1 begins" in fault_clause(*Timeline.of([op]).faults.values())


@pytest.mark.long_journey
@pytest.mark.lab
@pytest.mark.slow
def test_with_the_plugin_of_the_page_it_deposes_a_leader_on_hosts(tmp_path: Path) -> None:
    (tmp_path / "partition.toml").write_text('[[fault]]\ntype = "no-route"\ntargets = "leader"\nuntil = "converged"\n')
    subprocess.run(
        [sys.executable, "-m", "onethrone", "run", "--hosts", "lab:3", "--schedule", "partition.toml"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(package_with_the_fault_type(tmp_path / "checkout"))},
        check=True,
        timeout=100,
    )
    ops = [json.loads(line) for line in (tmp_path / "results/latest/history.jsonl").read_text().splitlines()]
    assert [op["value"]["step"] for op in ops if (op["f"], op["type"]) == ("no-route", "ok")] == ["start", "stop"]
    assert len({op["process"] for op in ops if op["f"] == "state" and op["value"]["role"] == "LEADING"}) > 1
