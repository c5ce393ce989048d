"""Every built-in system that has releases can run two of them in one cluster."""

from __future__ import annotations

import re

import pytest

from onethrone.harness.plan import system_option
from onethrone.harness.plan.schema import HostsPlan, Plan, system_of
from onethrone.harness.runs import programs
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.systems import registry
from onethrone.plugins.applications.plan.schema import ApplicationPlan

SYSTEMS = [name for name in registry.names() if "version" in registry.load(name).Settings.__struct_fields__]
PINNED = {"nats": ("2.12.3", "2.12.4"), "pysyncobj": ("0.3.14", "0.3.15")}
"""These two download a release to get its checksum, unless they have pinned it."""


def two_releases(name: str) -> tuple[str, str]:
    """Two versions that the system supports. They need not exist, because nothing is downloaded."""
    major, minor = re.findall(r"\d+", f"{registry.load(name).OLDEST_RELEASES[0].version}.0")[:2]
    return PINNED.get(name, (f"{major}.{minor}.91", f"{major}.{minor}.92"))


def plan_for(system: str) -> Plan:
    return system_option.apply(Plan(hosts=HostsPlan(make="lab:3"), seed=1), system)


@pytest.mark.slow
@pytest.mark.parametrize("name", SYSTEMS)
def test_two_releases_pass_a_dry_run(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "require_files", lambda *_: None)
    old, new = two_releases(name)
    plan = plan_for(f"{name}@{old},n2={name}@{new}")
    assert dry_run(plan, verbose=True).schedule.faults
    titles = system_of(plan).profile().systems
    assert [titles[host].split()[-1] for host in ("n1", "n2", "n3")] == [old, new, old]


@pytest.mark.slow
def test_two_releases_pass_a_dry_run_with_an_application(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "require_files", lambda *_: None)
    plan = plan_for("etcd@3.4.16,n2=etcd@3.4.3").replace(applications=(ApplicationPlan(command="true"),))
    assert dry_run(plan).schedule.faults


@pytest.mark.parametrize("host", ["n1", "n2"])
def test_services_run_the_release_of_the_whole_cluster(host: str) -> None:
    services = system_of(plan_for(f"redis-sentinel@7.0.12,{host}=redis-sentinel@7.2.3")).profile().services
    versions = [one.version for service in services for one in service.programs if one.name == "redis-server"]
    assert versions == ["7.0.12"] * 3
