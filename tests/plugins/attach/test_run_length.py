"""The length of a run on attached servers."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan import run_length
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.systems import registry
from onethrone.plugins.attach.plan import AttachPlan
from onethrone.plugins.attach.system import AttachedSystem, ConfiguredServers
from onethrone.plugins.zookeeper.release import SERVER_NAMES, ReleaseSettings


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_attached_servers_are_checked_by_their_own_settings() -> None:
    plan = Plan(system="zookeeper", hosts=HostsPlan(names=("a", "b", "c"))).replace(attach=AttachPlan(unit="zookeeper"))
    ensemble, settings = ensemble_of(plan), ReleaseSettings(sync_limit=900)
    configured = ConfiguredServers(settings, {}, {}, setting_names=SERVER_NAMES)
    system = AttachedSystem(registry.create("zookeeper", settings, ensemble), ensemble, {}, configured)
    run_length.refuse_if_too_slow(plan, system_of(plan))
    with pytest.raises(UsageError, match="and syncLimit is 900"):
        run_length.refuse_if_too_slow(plan, system)
