"""What is decided about a candidate without a host: when its clock is skewed, and how soon it is restarted."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from onethrone.harness.campaign.planning import plan as campaigns
from onethrone.harness.plan.file import load
from onethrone.harness.plan.schema import system_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.systems.supervisors import OUTPUT_DROPPED, PREFIX
from onethrone.nemesis.injector.server import processes
from onethrone.nemesis.injector.server.processes import BRIEF_LIVES, RESTART_MAX_S, ServerProcess, check_definition
from onethrone.plugins.leases.systems.candidate_on_host import LOG_FULL


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "app.toml").write_text("store = 'none'\nstart = 'true'\n[lease]\nduration_s = 1\n")
    return tmp_path


@pytest.mark.parametrize("fault_types", [[], ["kill", "clock"]])
def test_a_run_skews_the_clocks_of_candidates_only_on_request(folder: Path, fault_types: list[str]) -> None:
    (folder / "plan.toml").write_text(
        f"system = './app.toml'\nhosts.make = 'lab:3'\ntime.limit_s = 900\nnemesis.faults = {fault_types}\n"
    )
    plan = load(folder / "plan.toml")
    faults = run_schedule.generate(plan, system_of(plan), {"nft", "vdso"}).schedule.faults
    assert any(fault.type == "clock" for fault in faults) == bool(fault_types)


@pytest.mark.slow
@pytest.mark.parametrize("fault_sets", ["", "fault_sets.mine = ['clock', 'kill']"])
def test_a_campaign_may_skew_them(folder: Path, fault_sets: str) -> None:
    (folder / "nightly.toml").write_text(f"{fault_sets}\ntargets = [{{system = './app.toml'}}]\n")
    plan = campaigns.load(folder / "nightly.toml")
    assert "clock" not in campaigns.unsupported_faults(plan, plan.targets[0])


def test_a_crash_loop_backs_off_and_a_long_life_ends_that(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "time", SimpleNamespace(monotonic=lambda: 0.0))
    server = ServerProcess(str(tmp_path), check_definition({"argv": ["false"], "restart_s": 1}), print)

    def delay_s(life_s: float) -> int:
        server._started_at = -life_s
        server.plan_restart()
        return round(server.restart_at or 0)

    assert [delay_s(0) for _ in range(BRIEF_LIVES + 5)] == [*[1] * BRIEF_LIVES, 2, 4, 8, RESTART_MAX_S, RESTART_MAX_S]
    assert [delay_s(60), delay_s(0)] == [1, 1]


def test_the_report_recognizes_the_record_about_dropped_output() -> None:
    assert (PREFIX + json.dumps({"error": LOG_FULL})).startswith(OUTPUT_DROPPED)
