"""Fast runs (the rules of harness/plan/speedup.py and harness/systems/timeouts.py)."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan import checks, speedup
from onethrone.harness.plan.file import save
from onethrone.harness.plan.options import DeadlinesPlan, Options, OptionValues
from onethrone.harness.plan.schema import ensemble_of, settings_of, system_of
from onethrone.harness.runs.options import plan_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.runs.servers import releases
from onethrone.harness.simulator.source_run import settings_from_plan
from onethrone.harness.systems import registry
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from tests.harness.plan.planning import planned, run_op
from tests.support.paths import ROOT

LEASES = ROOT / "examples" / "leases"
THING = """
start = "exec thing --timeout {election_ms} --retry {retry_s}"
detect_s = "{2 * election_ms}ms"
patterns = { leads = "leading (?P<epoch>.+)" }
settings = { election_ms = 1000, retry_s = 2, port = 7000, mode = "a" }
"""


def thing(folder: Path, timeouts: str) -> str:
    (folder / "thing.toml").write_text(f"{THING}shortest_timeouts = {{ {timeouts} }}\n")
    return str(folder / "thing.toml")


@pytest.mark.needs_plugins
def test_the_servers_get_divided_timeouts_and_the_plan_keeps_the_users() -> None:
    plan = planned(settings={"election_ms": 2000}, speedup=10)
    assert {"--election-timeout=200", "--heartbeat-interval=10"} <= {*system_of(plan).server("n1").argv}
    assert releases.system_at(plan, ensemble_of(plan), "3.5.9").profile().settings["election_ms"] == 200
    assert "election_ms = 2000\n" in plan.to_toml()
    assert plan.time.limit_s == 40


@pytest.mark.needs_plugins
def test_a_deadline_keeps_an_allowance_and_booting_takes_as_long_as_ever() -> None:
    plan = planned(speedup=10)
    fast = run_op(plan)
    own = {"convergence_s": 11, "stepping_down_s": 3, "boot_s": 30}
    assert fast["bounds"] == own | {"detection_s": 0.1, "availability_s": pytest.approx(5.6)}
    assert (fast["speedup"], fast["fast_bounds"]) == (10, {"convergence_s": 4.7, "stepping_down_s": 1.2})
    assert fast["why"] == run_op(planned())["why"]
    assert fast["client_timeout_s"] == 1
    assert run_op(plan.replace(deadlines=DeadlinesPlan(convergence_s=3)))["bounds"]["convergence_s"] == 3


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(
    "system", [*registry.names(), "zookeeper,n3=onethrone", *map(str, LEASES.glob("*corrected.toml"))]
)
def test_every_system_runs_at_its_fastest_and_within_its_own_deadlines(system: str) -> None:
    own = planned(system=system)
    fast = checks.check(own.with_key(speedup.KEY, speedup.fastest(own)), "")
    assert (fast.time.speedup > 1) == (system not in ("kraft", "nomad", "patroni", "rabbitmq"))
    fast_op, own_op = run_op(fast), run_op(own)
    assert all(fast_op["bounds"][name] <= deadline_s for name, deadline_s in own_op["bounds"].items())
    assert fast_op["bounds"]["convergence_s"] == own_op["bounds"]["convergence_s"]
    assert fast_op.get("lease", {}).get("takeover_s") == own_op.get("lease", {}).get("takeover_s")


def test_the_simulator_repeats_a_fast_run_at_its_speed() -> None:
    assert settings_from_plan(planned(system="onethrone", speedup=5)).tick_ms == 100


@pytest.mark.needs_plugins
def test_a_speedup_that_the_system_does_not_allow_is_refused(tmp_path: Path) -> None:
    from onethrone.plugins.attach.plan import AttachPlan

    with pytest.raises(UsageError, match="election_ms is 500, and cannot be less than 100; use a speedup of at most 5"):
        planned(settings={"election_ms": 500}, speedup=6)
    with pytest.raises(UsageError, match="is declared as a timeout"):
        planned(system=thing(tmp_path, ""), speedup=2)
    attached = planned(speedup=2).replace(attach=AttachPlan(unit="etcd"))
    assert "cannot reconfigure running servers" in str(*speedup.problems(attached))


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_a_file_names_its_timeouts_and_whole_numbers_stay_whole(tmp_path: Path) -> None:
    from onethrone.plugins.leases.systems.parts import lease_time_s

    plan = planned(system=thing(tmp_path, "election_ms = 100, retry_s = 0.25"), speedup=3)
    assert system_of(plan).server("n1").shell_commands["start"] == "exec thing --timeout 333 --retry 0.666667"
    assert speedup.fastest(plan) == 8
    assert lease_time_s(system_of(planned(system=str(LEASES / "kubernetes.toml"), speedup=1.5)).profile()) == 3


@pytest.mark.needs_plugins
@pytest.mark.parametrize("entry", ["mode = 1", "other = 1", "election_ms = 0", "election_ms = 0.5", 'retry_s = "1s"'])
def test_a_wrong_timeout_in_a_file_is_named(tmp_path: Path, entry: str) -> None:
    with pytest.raises(
        UsageError, match=rf"\[shortest_timeouts\] {entry.split(maxsplit=1)[0]}: (must be|.* has no numeric setting)"
    ):
        planned(system=thing(tmp_path, entry))


@pytest.mark.needs_plugins
def test_a_lease_is_shortened_only_if_its_duration_is_given(tmp_path: Path) -> None:
    from onethrone.plugins.leases.systems.parts import lease_time_s

    script = tmp_path / "app.py"
    options: OptionValues = {"store": "etcd", "candidate": f"python3 {script}", "lease_time_s": 10, "speedup": 5}
    script.write_text("")
    with ExitStack() as resources:
        with pytest.raises(UsageError, match="does not come from a timeout"):
            plan_of(options | {"lease_time_s": None}, resources, dry_run=True)
        plan, _ = plan_of(options, resources, dry_run=True)
        assert (lease_time_s(system_of(plan).profile()), speedup.fastest(plan)) == (2, 5)


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("system", "again", "stretch"), [("etcd", {}, 1), ("etcd", {"speedup": 1}, 10), ("nats", {"speedup": 1}, 1)]
)
def test_a_runs_faults_stretch_as_its_failure_detection_does(
    tmp_path: Path, system: str, again: Options, stretch: int
) -> None:
    fast = planned(system=system, speedup=10)
    save(fast, tmp_path / "plan.toml")
    delay = FaultSpec("f1", "delay", 1.0, 0.5, "leader", "isolate", {"delay_ms": 20, "jitter_ms": 0})
    Schedule.fault_phase_only([delay], servers=3, end_s=2.0).save(tmp_path / "schedule.json")
    with ExitStack() as resources:
        plan, _ = plan_of(again | {"schedule": tmp_path}, resources, dry_run=True)
        schedule, _ = run_schedule.load_schedule(plan)
    assert schedule is not None
    (fault,) = schedule.faults
    assert (fault.at_s, fault.for_s, fault.params["delay_ms"]) == (stretch, stretch / 2, 20 * stretch)
    assert (settings_of(plan) == settings_of(fast)) == (not again)
