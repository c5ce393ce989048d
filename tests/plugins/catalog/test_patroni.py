"""What follows from the settings of PostgreSQL with Patroni, and what its log and its poll show."""

from __future__ import annotations

import json
import runpy
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import HostsPlan, Plan, system_of
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, Profile
from onethrone.harness.systems.reports import OpReport, PromotionRefused, ReportedError
from onethrone.plugins.attach.system import RunningServer, SupportsAttach
from tests.harness.systems.excerpts import states_of
from tests.support.paths import ROOT

ENSEMBLE = Ensemble({"n1": Node("n1", 1), "n2": Node("n2", 2)})


def profile(**settings: Any) -> Profile:
    return registry.create("patroni", registry.load("patroni").Settings(**settings), ENSEMBLE).profile()


def attached(settings: dict[str, Any]) -> Profile:
    """Of servers that have these settings in force."""
    answer = json.dumps({"settings": settings})
    server = RunningServer("n1", "", 1, (), frozenset(), str.encode, lambda *_: "", (), list, {}, run=lambda _: answer)
    planned = registry.create("patroni", None, Ensemble({}))
    assert isinstance(planned, SupportsAttach)
    return registry.create("patroni", planned.read_configuration({"n1": server}).settings, ENSEMBLE).profile()


@pytest.mark.parametrize(
    ("mode", "commit", "spec_kind", "replicas_required"),
    [
        ("off", "on", "reported", 0),
        ("on", "on", "reported", 0),
        ("strict", "on", "always", 1),
        ("strict", "remote_apply", "always", 1),
        ("strict", "remote_write", "reported", 1),
        ("strict", "local", "reported", 0),
    ],
)
def test_only_strict_mode_with_flushed_commits_guarantees_no_loss(
    mode: str, commit: str, spec_kind: str, replicas_required: int
) -> None:
    own = profile(synchronous_mode=mode, synchronous_commit=commit)
    assert [each.kind for each in own.guarantees if each.guarantee == "durability"] == [spec_kind]
    assert own.replication is not None
    assert (own.replication.synchronous, own.replication.replicas_required) == (mode != "off", replicas_required)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("synchronous_mode", "stict"),
        ("synchronous_mode", "yes"),
        ("synchronous_mode", "manual"),
        ("synchronous_commit", "ON"),
        ("ttl_s", 5.0),
    ],
)
def test_a_setting_from_which_a_wrong_guarantee_would_follow_is_refused(name: str, value: object) -> None:
    with pytest.raises(UsageError, match=f"{name}: must be"):
        profile(**{name: value})


@pytest.mark.parametrize(
    ("names", "required"), [("*", 1), ("ANY 2 (*)", 2), ("first 1 (a, b, c)", 1), ("2(a,b,c)", 2), ("b", 2)]
)
def test_standbys_that_postgresql_names_itself_are_required(
    names: str, required: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ONETHRONE_MEMBERS", "a b c")
    for module in ("psycopg2", "client"):  # only a host has them, and these settings need neither
        monkeypatch.setitem(sys.modules, module, Mock())
    script = runpy.run_path(str(ROOT / "plugins/catalog/patroni/patroni_settings.py"))
    settings = script["settings"]({"postgresql.parameters.synchronous_standby_names": names}, {})
    replication = attached(settings).replication
    assert replication is not None
    assert replication.replicas_required == required


@pytest.mark.parametrize(("value", "delay_s"), [("5min", 300), ("1 h", 3600), (1500, 1.5), ("0", 0)])
def test_the_delay_of_a_replica_is_read_with_its_unit(
    value: object, delay_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("psycopg2", "client"):
        monkeypatch.setitem(sys.modules, module, Mock())
    script = runpy.run_path(str(ROOT / "plugins/catalog/patroni/patroni_settings.py"))
    assert script["apply_delay_s"]({}, {"postgresql.recovery_conf.recovery_min_apply_delay": value}) == delay_s


@pytest.mark.parametrize(("mode", "untested"), [("required", ["watchdog"]), ("off", []), (False, [])])
def test_a_watchdog_is_named_unless_it_is_off(
    mode: object, untested: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("psycopg2", "client"):
        monkeypatch.setitem(sys.modules, module, Mock())
    script = runpy.run_path(str(ROOT / "plugins/catalog/patroni/patroni_settings.py"))
    assert script["untested_settings"]({}, {"watchdog.mode": mode}) == untested


def test_the_deadline_follows_the_timeouts() -> None:
    guarantees = profile(ttl_s=30, loop_wait_s=10, retry_timeout_s=10).guarantees
    assert [each.deadline_s for each in guarantees if each.guarantee == "convergence"] == [111]


def test_a_promotion_is_one_leadership() -> None:
    """The log has Patroni's "updated leader lock during promote"."""
    assert "during promote" in Path(__file__).with_name("catalog_logs").joinpath("patroni.log").read_text()
    assert [state for state in states_of("patroni") if state.startswith("LEADING")] == ["LEADING n2 8"]


def test_the_logs_of_a_first_boot_or_an_incident_are_read_by_the_lines_of_patroni() -> None:
    assert "with the lock" in str(registry.log_format("patroni").sources["leads"])  # type: ignore[attr-defined]


@pytest.fixture
def example(monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PATRONI_IMAGE", "patroni")
    monkeypatch.setenv("DB_PASSWORD", "Zq8vX2mK7pLw4")
    return ROOT / "examples/compose/patroni/compose.yaml"


@pytest.mark.containers
def test_the_database_is_the_likely_cluster_under_test_before_a_first_boot(example: Path) -> None:
    services = registry.create(str(example), None, Ensemble({})).profile().services
    assert [service.startup.name for service in services] == ["etcd", "haproxy"]


@pytest.mark.containers
def test_compose_services_are_refused_as_candidates(example: Path, tmp_path: Path) -> None:
    (tmp_path / "probe.toml").write_text(f'compose = "{example}"\nstore = "none"\n[probe]\ncommand = "true"')
    with pytest.raises(UsageError, match="cannot be candidates"):
        registry.load(str(tmp_path / "probe.toml"))


@pytest.mark.parametrize(
    ("message", "is_error"),
    [
        ('lock file "./.s.PGSQL.5002.lock" is empty', True),
        ("could not create any Unix-domain sockets", True),
        ("according to history file, WAL location 0/4000000 belongs to timeline 3", True),
        ("shutting down due to startup process failure", True),
        ("the database system is starting up", False),
        ("could not connect to the primary server: Connection refused", False),
    ],
)
def test_only_a_fatal_line_that_ends_the_start_is_an_error(message: str, is_error: bool) -> None:
    parser = registry.create("patroni", None, ENSEMBLE).server("n1").parser()
    reports = parser.parse(f"2026-12-31 00:10:16.950 GMT [103] FATAL:  {message}")
    assert any(isinstance(report, ReportedError) for report in reports) is is_error


@pytest.mark.parametrize(
    ("message", "settings"),
    [
        ("My wal position exceeds maximum replication lag", ["maximum_lag_on_failover"]),
        ("My timeline 2 is behind last known cluster timeline 3", ["check_timeline"]),
        ("Member n2 exceeds maximum replication lag", []),
        ("following a different leader because i am not the healthiest node", []),
    ],
)
def test_only_a_line_about_a_setting_is_a_refused_promotion(message: str, settings: list[str]) -> None:
    parser = registry.create("patroni", None, ENSEMBLE).server("n1").parser()
    reports = parser.parse(f"2027-01-02 03:58:39,619 INFO: {message}")
    assert [report.setting for report in reports if isinstance(report, PromotionRefused)] == settings


def client_script(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    for module in ("psycopg2", "yaml"):  # only a host has them
        monkeypatch.setitem(sys.modules, module, Mock())
    return runpy.run_path(str(ROOT / "plugins/catalog/patroni/patroni_client.py"))


@pytest.mark.parametrize(
    ("n2", "n3", "expected"),
    [
        ({"lag": 500}, {}, ["n3", "n2"]),
        ({"lag": "unknown"}, {"lag": 500}, ["n3", "n2"]),
        ({}, {"role": "sync_standby", "lag": 500}, ["n3"]),
        ({"tags": {"nofailover": True}}, {}, ["n3"]),
        ({"tags": {"failover_priority": 0}}, {"tags": {"failover_priority": 2}}, ["n3"]),
    ],
)
def test_a_switchover_names_an_eligible_candidate(
    n2: dict[str, Any], n3: dict[str, Any], expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    script = client_script(monkeypatch)
    replica = {"role": "replica", "lag": 0}
    members = [{"name": "n1", "role": "leader"}, {"name": "n2", **replica, **n2}, {"name": "n3", **replica, **n3}]
    assert [member["name"] for member in script["candidates"](members, "n1")] == expected


def test_a_slow_switchover_counts_as_accepted_on_python_3_9(monkeypatch: pytest.MonkeyPatch) -> None:
    request_switchover = client_script(monkeypatch)["request_switchover"]
    timeout = type("timeout", (OSError,), {})  # it is a TimeoutError only since 3.10
    monkeypatch.setattr("socket.timeout", timeout)
    monkeypatch.setitem(request_switchover.__globals__, "rest_api", Mock(side_effect=timeout))
    assert request_switchover("n1", [{"name": "n2", "role": "replica"}]) == "accepted: switching over to n2"


def test_each_change_of_the_synchronous_standbys_is_recorded() -> None:
    parser = registry.create("patroni", None, ENSEMBLE).server("n1").parser()
    lists = ("['n2']", "['n2']", "['n2', 'stranger', 'n1']")
    lines = (f"2027-01-02 03:58:39,619 INFO: Synchronous standby status assigned to {names}" for names in lists)
    reports = [report for line in lines for report in parser.parse(line) if isinstance(report, OpReport)]
    assert [(report.f, report.fields["in_sync"]) for report in reports] == [
        ("replicas", ["n2"]),
        ("replicas", ["n1", "n2"]),
    ]


def test_a_write_cannot_wait_for_more_replicas_than_exist() -> None:
    settings = registry.load("patroni").Settings(synchronous_mode="strict")
    with pytest.raises(UsageError, match="wait for 2 servers, but the cluster has only 1"):
        registry.create("patroni", settings, Ensemble({"n1": Node("n1", 1)}))


@pytest.mark.parametrize(("leads", "outcome"), [(True, "accepted: done"), (False, "this server is not the primary")])
def test_a_switchover_takes_the_members_name_from_patroni(
    leads: bool, outcome: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    switchover, bodies = client_script(monkeypatch)["switchover"], []
    members = [{"name": "pg1", "role": "replica"}, {"name": "pg2", "role": "leader"}]
    answers = {"/cluster": (200, json.dumps({"members": members})), "/leader": (200 if leads else 503, "{}")}

    def rest_api(path: str, body: object = None) -> tuple[int, str]:
        bodies.extend([body] if body else [])
        return answers.get(path, (200, "done"))

    monkeypatch.setitem(switchover.__globals__, "rest_api", rest_api)
    monkeypatch.setitem(switchover.__globals__, "patroni", lambda: Mock(values={"postgresql.name": "pg2"}))
    switchover()
    assert capsys.readouterr().out.strip() == outcome
    assert bodies == ([{"leader": "pg2", "candidate": "pg1"}] if leads else [])


def poll_of(monkeypatch: pytest.MonkeyPatch, status: Mock) -> Any:
    """The poll of a running server, whose data directory says that it is the primary on timeline 7."""
    monkeypatch.setitem(sys.modules, "client", Mock(status=status))
    poll = runpy.run_path(str(ROOT / "plugins/catalog/patroni/patroni_status.py"))["Poll"]()
    for name, value in {"is_up": True, "timeline_on_disk": 7, "upstream": "10.0.0.1"}.items():
        monkeypatch.setitem(poll.answer.__globals__, name, Mock(return_value=value))
    return poll


@pytest.mark.parametrize(
    ("status", "answer"),
    [
        ({"role": "primary", "timeline": 3, "xlog": {}}, "primary on timeline 3"),
        ({"role": "master", "timeline": 3, "xlog": {}}, "primary on timeline 3"),
        ({"role": "primary", "timeline": 3, "xlog": {}, "pause": True}, "primary on timeline 3"),
        ({"role": "replica", "timeline": 3, "xlog": {}}, "streaming from 10.0.0.1"),
        ({"role": "standby_leader", "timeline": 3, "xlog": {}}, "streaming from 10.0.0.1"),
        ({"role": "demoted", "state": "stopping"}, "primary on timeline 7"),
        ({}, "primary on timeline 7"),
    ],
)
def test_patroni_tells_the_role_only_if_it_has_asked_postgresql(
    status: dict[str, Any], answer: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert poll_of(monkeypatch, Mock(return_value=status)).answer() == answer


def test_a_frozen_patroni_delays_only_one_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    status = Mock(return_value={})
    poll = poll_of(monkeypatch, status)
    assert {poll.answer() for _ in range(3)} == {"primary on timeline 7"}
    assert status.call_count == 1


@pytest.mark.containers
def test_a_dry_run_before_a_first_boot_accepts_what_that_boot_may_find(example: Path, tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.toml"
    schedule.write_text("""fault = [
        { type = "step-down", targets = "leader" },
        { type = "load", targets = "leader", for = "5s", writers = 1 },
    ]""")
    plan = Plan(system=str(example), hosts=HostsPlan(make="lab:2"), nemesis=NemesisPlan(schedule=str(schedule)))
    assert system_of(plan).profile().provisional
    assert [fault.type for fault in dry_run(plan).schedule.faults] == ["step-down", "load"]
