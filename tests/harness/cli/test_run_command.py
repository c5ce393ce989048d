"""`onethrone run`, where it refuses before anything is made: no host, no folder, and nothing said of one."""

from __future__ import annotations

import re
import tracemalloc
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest

from onethrone.checker.verdict import check
from onethrone.harness import HostError, Message, Option, UsageError, as_keyword
from onethrone.harness.cli import run
from onethrone.harness.cli.commands import main, onethrone
from onethrone.harness.plan.options import EnsemblePlan, NemesisPlan, TimePlan
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.runs import run as runs
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule
from tests.checker.history_builder import good


@pytest.fixture(autouse=True)
def no_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    def created(*_: Any) -> None:
        pytest.fail("hosts were made")

    monkeypatch.setattr(runs, "open_cluster", created)


@pytest.mark.parametrize(
    ("argv", "expected"),
    [
        (("--name", ""), "--name: the value is empty"),
        (("--results", ""), "the path is empty"),
        (("--faults", " "), "--faults: the value is empty"),
        (("--time-limit", "15"), "--time-limit: 15 s is too short"),
        (
            ("--schedule", "{tmp}/broken.json"),
            "broken.json: cannot read the schedule: invalid JSON at line 1, column 2\n",
        ),
        pytest.param(("--system", "nats", "--time-limit", "30"), "30 s is too short", marks=pytest.mark.needs_plugins),
        (("--hosts", "lab:2"), "onethrone: an election needs at least 3 voting servers"),
        (("--plan", "{tmp}/plan.toml"), "nowhere.json: No such file"),
    ],
)
def test_what_is_known_to_be_wrong_is_refused_before_anything_is_made(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], argv: tuple[str, ...], expected: str
) -> None:
    (tmp_path / "broken.json").write_text("{")
    (tmp_path / "plan.toml").write_text("[nemesis]\nschedule = 'nowhere.json'\n")
    argv = tuple(word.format(tmp=tmp_path) for word in argv)
    with pytest.raises(SystemExit) as result:
        main(["run", "--hosts", "lab:3", "--results", str(tmp_path / "results"), *argv])
    output = capsys.readouterr().err
    assert result.value.code == 254
    assert expected in output
    assert "saving this run in" not in output
    assert not (tmp_path / "results").exists()


def test_all_mistakes_of_a_plan_are_named_with_its_lines_where_each_key_can_be_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "plan.toml"
    file.write_text("[hosts]\nmake = 'lab:3'\nnames = ['a']\n[nemesis]\nfaults = ['foo']\n[time]\nstart_s = 0\n")
    with pytest.raises(SystemExit) as result:
        main(["run", "--plan", str(file), "--results", str(tmp_path / "results")])
    assert result.value.code == 254
    output = capsys.readouterr().err.removeprefix("onethrone: ").splitlines()
    assert [line.removeprefix(f"{file}:").partition(": ")[0] for line in output] == ["1", "5", "7"], output
    assert not (tmp_path / "results").exists()


def test_a_folder_is_called_kept_only_once_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def none(*_: Any, **__: Any) -> None:
        raise UsageError("these hosts cannot be used")

    monkeypatch.setattr(runs, "open_cluster", none)
    output: list[str] = []
    monkeypatch.setattr(Progress, "log", lambda _, text: output.append(text))
    plan = Plan(name="x", hosts=HostsPlan(simulated=3))
    with pytest.raises(UsageError, match="cannot be used"):
        runs.execute(plan, tmp_path / "results", Progress(quiet=True))
    assert not (tmp_path / "results").exists()
    assert output == []


def test_a_run_that_was_interrupted_is_no_failure_of_the_harness(tmp_path: Path) -> None:
    good().write(tmp_path / "history.jsonl")
    verdict, folder = check(tmp_path), RunFolder(tmp_path, tmp_path)
    output = [
        RunOutcome(verdict, folder, *result).summary.splitlines()[0]
        for result in (("interrupted by SIGTERM", True), ("interrupted", True), ("no host is left", False), ("", False))
    ]
    assert output == [
        "Interrupted by SIGTERM.",
        "Interrupted.",
        "Onethrone could not finish the run: no host is left",
        verdict.summary,
    ]


def test_a_failure_names_keywords_for_python_and_leaves_a_quotation_alone(tmp_path: Path) -> None:
    good().write(tmp_path / "history.jsonl")
    error = HostError("n1", "it failed", output="unknown flag --name", remedy=Message("Add ", Option("keep", True)))
    outcome = RunOutcome(check(tmp_path), RunFolder(tmp_path, tmp_path), str(error), error=error)
    assert outcome.spelled_failure(as_keyword) == "n1: it failed\n  output: unknown flag --name\n  Add keep=True"


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize(("system", "length_s"), [("onethrone", 120), ("etcd", 120), ("nats", 300), ("zookeeper", 480)])
def test_without_a_time_limit_the_system_chooses_the_length(
    capsys: pytest.CaptureFixture[str], system: str, length_s: int
) -> None:
    with pytest.raises(SystemExit, match="0"):
        main(["run", "--hosts", "lab:3", "--system", system, "--dry-run"])
    assert f"faults in {length_s} s" in capsys.readouterr().out


def test_the_shortest_time_that_the_help_names_is_enough_and_a_second_less_is_not() -> None:
    option = next(param for param in run.run.params if param.name == "time_limit")
    assert isinstance(option, click.Option)
    least_s = float(re.findall(r"(\S+) s with the default", option.help or "")[0])
    plan = Plan(hosts=HostsPlan(simulated=5), time=TimePlan(limit_s=least_s))
    assert run_schedule.generate(plan, system_of(plan), {"nft"}).schedule.limit_s == least_s
    short = plan.replace(time=TimePlan(limit_s=least_s - 1))
    with pytest.raises(UsageError, match="too short"):
        run_schedule.generate(short, system_of(short), {"nft"})


# ---- the plan of a schedule ------------------------------------------------------------------------------------------


class PlanSeen(Exception):
    """Instead of carrying a plan out."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan


@pytest.fixture
def planned(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., Plan]:
    """The plan that a command line would run."""

    def execute_plan(plan: Plan, *_: Any, keep: bool) -> None:
        raise PlanSeen(plan)

    def planned(*argv: str) -> Plan:
        with pytest.raises(PlanSeen) as seen:
            onethrone.main(["run", "--yes-i-own-these-hosts", *argv], standalone_mode=False)
        return seen.value.plan

    monkeypatch.setattr(runs, "execute", execute_plan)
    return planned


def folder_of(path: Path, servers: int = 5, bug: str = "half-quorum") -> Path:
    """The folder of a run with a plan of its own."""
    path.mkdir()
    (path / "plan.toml").write_text(
        f"""seed = 9
        [system.onethrone]
        tick_ms = 321
        [hosts]
        make = "lab:{servers}"
        [ensemble]
        observers = ["n{servers}"]
        bug = "{bug}"
        [time]
        limit_s = 44
        [nemesis]
        heal_after_s = 11
        """
    )
    faults = (FaultSpec("f1", "kill", 3.0, 1.0, "leader"), FaultSpec("f2", "pause", 3.0, 1.0, "leader"))
    Schedule(
        seed=9,
        servers=servers,
        duration_s=44.0,
        warm_up_s=2.0,
        majority_at_s=14.0,
        full_recovery_at_s=22.0,
        faults=faults,
    ).save(path / "schedule.json")
    return path


def test_a_schedule_on_other_hosts_keeps_the_plan_of_its_run_and_says_so(
    planned: Callable[..., Plan], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = folder_of(tmp_path / "run")
    plan = planned("--schedule", str(run), "--hosts", "a,b,c,d,e")
    assert plan.hosts.names == ("a", "b", "c", "d", "e")
    assert plan.ensemble == EnsemblePlan(observers=("e",), bug="half-quorum")
    assert (plan.seed, plan.time.limit_s, plan.nemesis.heal_after_s) == (9, 44, 11)
    assert plan.system_settings is not None
    assert plan.system_settings.tick_ms == 321  # type: ignore[attr-defined]
    assert Path(plan.nemesis.schedule) == run / "schedule.json"
    output = capsys.readouterr().err
    assert f"using the plan {run}/plan.toml with the hosts a,b,c,d,e" in output
    assert "the bug half-quorum is planted in every server" in output


def test_a_host_without_a_place_in_the_new_ensemble_is_left_out_and_that_is_said(
    planned: Callable[..., Plan], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = planned("--schedule", str(folder_of(tmp_path / "run")), "--hosts", "lab:3")
    assert plan.ensemble.observers == ()
    assert "the plan's n5 is omitted, because --hosts specifies only 3 hosts" in capsys.readouterr().err


def test_the_bug_of_a_plan_can_be_left_out(
    planned: Callable[..., Plan], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = planned("--schedule", str(folder_of(tmp_path / "run")), "--hosts", "lab:5", "--bug", "none")
    assert plan.ensemble.bug == ""
    assert "planted" not in capsys.readouterr().err


def test_a_given_schedule_of_fault_types_that_spoil_each_other_is_refused_until_one_is_left_out(tmp_path: Path) -> None:
    faults = (FaultSpec("f1", "power-cut", 3.0, 1.0, "leader"), FaultSpec("f2", "disk-full", 3.0, 1.0, "leader"))
    Schedule(
        seed=9, servers=3, duration_s=44.0, warm_up_s=2.0, majority_at_s=14.0, full_recovery_at_s=22.0, faults=faults
    ).save(tmp_path / "schedule.json")
    nemesis = NemesisPlan(schedule=str(tmp_path / "schedule.json"))
    plan = Plan(hosts=HostsPlan(make="vms:3"), nemesis=nemesis)
    with pytest.raises(UsageError, match="power-cut and disk-full cannot be used in the same run"):
        run_schedule.load_schedule(plan)
    one = plan.replace(nemesis=NemesisPlan(schedule=nemesis.schedule, faults=("power-cut",)))
    assert run_schedule.load_schedule(one)[1] == "f2 disk-full"


def test_fault_types_that_are_asked_for_and_that_a_host_cannot_do_are_refused_with_its_reason() -> None:
    plan = Plan(hosts=HostsPlan(make="vms:3"), nemesis=NemesisPlan(faults=("kill", "host-clock")))
    able = {"n1": {"host-clock": ""}, "n2": {"host-clock": "chronyd would correct the clock"}}
    with pytest.raises(UsageError, match=r"^cannot inject host-clock on n2: chronyd would correct") as refused:
        run_schedule.choose(plan, system_of(plan), ensemble_of(plan), able, None)
    assert "n1" not in str(refused.value)


def test_a_run_names_the_usual_fault_types_that_its_hosts_rule_out() -> None:
    plan = Plan(hosts=HostsPlan(make="lab:3"))
    system, ensemble = system_of(plan), ensemble_of(plan)
    capabilities = run_schedule.perfect_capabilities(ensemble.nodes, system)
    assert run_schedule.describe_unsupported_on_hosts(plan, system, ensemble, capabilities) == []
    capabilities["n2"] |= {"numgen": "no numgen", "dup": "no numgen", "vdso": "not x86-64"}
    lines = run_schedule.describe_unsupported_on_hosts(plan, system, ensemble, capabilities)
    assert sorted(lines) == ["the clock fault: not x86-64", "the loss and duplicate faults: no numgen"]


def test_permission_to_set_clocks_is_for_the_hosts_of_its_plan_alone(
    planned: Callable[..., Plan], tmp_path: Path
) -> None:
    allowed = planned("--hosts", "a,b,c", "--allow-host-clock", "--faults", "host-clock")
    assert allowed.hosts.allow_host_clock
    (tmp_path / "plan.toml").write_text(allowed.to_toml())
    again = ("--plan", str(tmp_path / "plan.toml"), "--faults", "kill")
    assert planned(*again).hosts.allow_host_clock
    assert not planned(*again, "--hosts", "d,e,f").hosts.allow_host_clock


def test_fault_types_limit_a_given_schedule_too(tmp_path: Path) -> None:
    run = folder_of(tmp_path / "run")
    plan = Plan(nemesis=NemesisPlan(schedule=str(run / "schedule.json"), faults=("kill", "loss")))
    schedule, left_out = run_schedule.load_schedule(plan)
    assert schedule is not None
    assert [fault.id for fault in schedule.faults] == ["f1"]
    assert left_out == "f2 pause"
    with pytest.raises(UsageError, match="the schedule has no fault of type loss") as refused:
        run_schedule.load_schedule(plan.replace(nemesis=NemesisPlan(schedule=plan.nemesis.schedule, faults=("loss",))))
    assert "fault types are: kill, pause." in str(refused.value)


# ---- numbers of hosts ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "argv",
    [
        ("--hosts", "lab:99999999999"),
        ("--plan", "[hosts]\nmake = 'lab:99999999999'"),
    ],
)
def test_more_hosts_than_there_can_be_are_refused_without_taking_memory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], argv: tuple[str, str]
) -> None:
    option, value = argv
    if option == "--plan":
        (tmp_path / "plan.toml").write_text(value)
        value = str(tmp_path / "plan.toml")
    tracemalloc.start()
    with pytest.raises(SystemExit) as result:
        main(["run", option, value, "--results", str(tmp_path / "results")])
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert result.value.code == 254
    assert "1 to 50" in capsys.readouterr().err
    assert peak < 64 << 20


def test_a_schedule_that_hosts_cannot_do_is_refused_a_line_a_fault_type_with_the_fault_types_that_they_can() -> None:
    names = ("n1", "n2", "n3")
    plan = Plan(hosts=HostsPlan(names=names))
    faults = (
        FaultSpec("f1", "kill", 3.0, 1.0, "leader"),
        FaultSpec("f2", "delay", 3.0, 1.0, "leader", params={"delay_ms": 50}),
        FaultSpec("f3", "corrupt", 3.0, 1.0, "leader", params={"percent": 5}),
    )
    capabilities = {name: {"netem": "no netem here", "delay-line": "too old"} for name in names}
    schedule = Schedule(
        seed=9, servers=3, duration_s=44.0, warm_up_s=2.0, majority_at_s=14.0, full_recovery_at_s=22.0, faults=faults
    )
    with pytest.raises(UsageError) as refused:
        run_schedule.choose(plan, system_of(plan), ensemble_of(plan), capabilities, schedule)
    assert str(refused.value).splitlines() == [
        "schedule: n1, n2, n3 cannot inject delay (f2): no netem here; too old",
        "schedule: n1, n2, n3 cannot inject corrupt (f3): no netem here; too old",
        "  To skip the unsupported fault types, use --faults kill",
    ]
