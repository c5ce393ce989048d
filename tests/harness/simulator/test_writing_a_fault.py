"""A kind of fault that is written as `docs/writing-a-fault.md` says, with nothing but the code on that page."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from onethrone.checker.history import Op
from onethrone.harness import UsageError
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.faults import style
from onethrone.harness.report.narrative import describe_op
from onethrone.harness.shrink import passes
from onethrone.harness.shrink.search import Case, Search
from onethrone.harness.simulator.fault_models import FAULT_MODELS
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.faults import KINDS, Fault, check, register, resolve
from onethrone.nemesis.injector import net
from onethrone.nemesis.schedule import Schedule, parse
from onethrone.nemesis.storm import draw
from onethrone.nemesis.targets import ClusterView
from tests.nemesis import fault_tables
from tests.support.documented_fault import registered_kind
from tests.support.simulated import Ensemble

PARAMS = {"percent": 20, "bytes_per_s": 4000}


@pytest.fixture(autouse=True)
def kind() -> Iterator[str]:
    with registered_kind() as name:
        yield name


def fault_of(kind: str) -> Fault:
    return Fault("f1", kind, 1.0, 4.0, "leader", "isolate", PARAMS)


def test_a_storm_draws_it_and_its_schedule_is_read_again(kind: str) -> None:
    drawn = draw(7, 5, kinds=(kind, "kill"))
    assert {fault.kind for fault in drawn.faults} == {kind, "kill"}
    for fault in drawn.faults:
        check(fault)
    assert parse(drawn.to_json()) == drawn


def test_a_host_is_asked_for_what_its_injector_understands(kind: str) -> None:
    resolved = resolve(fault_of(kind), ClusterView(servers=("n1", "n2"), leader="n2"), seed=1)
    assert resolved.effects == [{"degraded": {"n1": ["n2"], "n2": ["n1"]}}]
    orders = resolved.requests({"n1": ["10.0.0.1"], "n2": ["10.0.0.2"]})
    assert orders["n1"]["do"] == "net"
    assert net.check_links(orders["n1"]["links"]) == {"10.0.0.2": {"loss_percent": 20, "bytes_per_s": 4000}}


def test_the_simulator_injects_and_undoes_it(kind: str) -> None:
    ensemble = Ensemble(servers=3)
    leader = ensemble.settle()
    ensemble.run_faults(fault_of(kind))
    ensemble.until(lambda: ensemble.is_in_force("f1"))
    paths = {ends: path for ends, path in ensemble.world.network.paths.items() if leader in ends and ends[0] != ends[1]}
    assert {(round(path.lost, 6), path.rate) for path in paths.values()} == {(0.2, 4000)}
    ensemble.until(lambda: ensemble.is_over("f1"))
    assert not any(path.disturbed for path in paths.values())


def test_a_whole_run_with_it_keeps_its_promises_and_its_report_names_it(kind: str) -> None:
    schedule = Schedule(
        seed=7,
        servers=3,
        duration_s=30.0,
        warm_up_s=1.0,
        majority_at_s=20.0,
        full_recovery_at_s=25.0,
        faults=(fault_of(kind),),
    )
    run = simulate(7, servers=3, schedule=schedule)
    assert not run.broken
    [fault] = Timeline.of(run.ops).faults.values()
    assert (fault.kind, style(fault), fault.outcome) == (kind, "poor", "verified")


def search(case: Case, fails: Callable[[Case], bool]) -> Case:
    shrinking = Search(case, lambda case: case.seeds if fails(case) else ())
    shrinking.run(passes.choose())
    return shrinking.best


def test_the_shrinker_makes_it_simpler_and_keeps_it_where_it_has_to(kind: str) -> None:
    case = Case(
        Schedule(
            seed=7,
            servers=5,
            duration_s=60.0,
            warm_up_s=3.0,
            majority_at_s=36.0,
            full_recovery_at_s=48.0,
            faults=(fault_of(kind),),
        ),
        (7,),
        SimulationParameters(),
    )
    assert search(case, lambda case: bool(case.faults)).faults[0].kind == "kill"
    shrunk = search(case, lambda case: [fault.kind for fault in case.faults] == [kind]).faults[0]
    assert shrunk.params.keys() == PARAMS.keys(), "it needs both"
    assert (shrunk.for_s or 0) < 4.0


def test_a_narrative_and_the_page_on_faults_name_it(kind: str) -> None:
    value = resolve(fault_of(kind), ClusterView(servers=("n1", "n2"), leader="n2"), seed=1).value("start")
    assert KINDS[kind].describe(True, ["n1", "n2"], value) == f"the links between n1 and n2 are disturbed ({kind})"
    assert f"| `{kind}` |" in fault_tables.updated(fault_tables.PAGES[0].read_text())


def test_a_kind_without_a_fault_model_is_refused_by_the_simulator(kind: str) -> None:
    del FAULT_MODELS[kind]
    with pytest.raises(UsageError, match=f"f1: {kind} cannot be simulated"):
        simulate(
            7,
            servers=3,
            schedule=Schedule(
                seed=7,
                servers=3,
                duration_s=30.0,
                warm_up_s=1.0,
                majority_at_s=20.0,
                full_recovery_at_s=25.0,
                faults=(fault_of(kind),),
            ),
        )


def test_a_name_is_registered_once(kind: str) -> None:
    with pytest.raises(ValueError, match=kind):
        register(KINDS[kind])


def test_a_narrative_of_a_kind_that_this_program_does_not_know_says_what_it_can() -> None:
    value = {"fault": "f1", "step": "start", "hosts": ["n1"], "effects": []}
    op = Op(0, 1, "nemesis", "ok", "meteor", value)
    assert "meteor of n1 begins" in describe_op(op)
