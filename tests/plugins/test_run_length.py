"""A timeout that would stretch a default run to hours is refused by its name, and the advice for it works."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from onethrone.harness.plan import run_length
from onethrone.harness.plan.schema import system_of
from onethrone.harness.systems import registry
from tests.harness.plan.planning import planned
from tests.support.outputs import command

Capture = pytest.CaptureFixture[str]
SLOW_SENTINEL = "redis-sentinel/down_after_ms=1800000"
THING = "start = 'thingd'\npatterns.leads = 'leads (?P<epoch>\\d+)'\n"


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def refusal(capsys: Capture, arguments: str) -> tuple[str, list[str]]:
    """The cause that the command's error names, and the option that it suggests."""
    code, _, err = command(capsys, *shlex.split(arguments))
    match = re.search(r"because (.*)\n.*explicitly with (.*)", err)
    assert (code, bool(match)) == (254, True), err
    assert match is not None
    return match[1], match[2].split()


def assert_refused_until_given_a_length(capsys: Capture, arguments: str, cause: str) -> None:
    named, way_out = refusal(capsys, f"run --dry-run {arguments}")
    assert named == cause
    code, out, err = command(capsys, "run", "--dry-run", *shlex.split(arguments), *way_out)
    assert code == 0, err
    assert re.search(f"warning: .* because {re.escape(cause)}", out)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        (f"--hosts lab:3 --system {SLOW_SENTINEL}", "down_after_ms is 1800000 (30 min)"),
        (
            "--hosts lab:3 --system redis-sentinel/failover_timeout_ms=1800000",
            "failover_timeout_ms is 1800000 (30 min)",
        ),
        ("--hosts lab:3 --system patroni --set ttl_s=2h --set primary_start_timeout_s=9h", "ttl_s is 7200 (2 h)"),
        ("--hosts lab:3 --system zookeeper/init_limit=1000", "tick_ms is 2000 (2 s) and init_limit is 1000"),
        ("--store etcd --candidate 'sleep 9' --lease-time 30m", "lease_s (--lease-time) is 1800 (30 min)"),
        ("--store mongodb/election_s=1800 --candidate 'sleep 9'", "the lock service's election_s is 1800 (30 min)"),
    ],
)
def test_a_long_setting_is_named(capsys: Capture, arguments: str, cause: str) -> None:
    assert_refused_until_given_a_length(capsys, arguments, cause)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"{THING}detect_s = 1800", "detect_s is 30 min"),
        (f"{THING}guarantees.convergence = '30m'\nsettings.port = 7000", "[guarantees] convergence is 30 min"),
        ("start = 'sleep 9'\nstore = 'etcd'\nlease.duration_s = 900", "[lease] duration_s is 15 min"),
    ],
)
def test_a_long_time_in_a_system_file_is_named(capsys: Capture, text: str, cause: str) -> None:
    Path("thing.toml").write_text(text)
    assert_refused_until_given_a_length(capsys, "--hosts lab:4 --system thing.toml", cause)


def write_booted_compose_file(system: str, settings: str) -> None:
    """Writes the system file that a first boot would, if the servers had these settings."""
    members = ["db1", "db2", "db3"]
    Path("compose.yaml").write_text(json.dumps({"services": {name: {"image": "db"} for name in members}}))
    keys = f'compose = "compose.yaml"\nmembers = {members}\nsystem = "{system}"\nassumed.settings = {{ {settings} }}'
    Path("booted.toml").write_text(keys)


@pytest.mark.containers
@pytest.mark.parametrize(
    ("system", "settings", "cause"),
    [
        ("redis-sentinel", "down_after_ms = 1800000, quorum = 2", "down-after-milliseconds is 1800000 (30 min)"),
        ("mongodb", "election_s = 600.0", "electionTimeoutMillis is 600000 (10 min)"),
        (
            "zookeeper",
            "tick_ms = 2000, init_limit = 600",
            "tickTime is 2000 (2 s) and initLimit is 600",
        ),
    ],
)
def test_a_compose_file_gets_the_servers_own_name(capsys: Capture, system: str, settings: str, cause: str) -> None:
    write_booted_compose_file(system, settings)
    assert_refused_until_given_a_length(capsys, "--system booted.toml", cause)


@pytest.mark.containers
@pytest.mark.parametrize(
    ("system", "settings", "cause"),
    [
        ("redis-sentinel", "down_after_ms = 360000000, quorum = 2", "down-after-milliseconds is 360000000 (100 h)"),
        ("zookeeper", "tick_ms = 2000, init_limit = 30000", "initLimit is 30000"),
    ],
)
def test_a_setting_beyond_every_range_is_named(capsys: Capture, system: str, settings: str, cause: str) -> None:
    write_booted_compose_file(system, settings)
    code, _, err = command(capsys, "run", "--dry-run", "--system", "booted.toml")
    assert (code, f"the servers' {cause}, which is outside" in err) == (254, True), err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "option"), [("run --hosts lab:3", "--time-limit"), ("campaign", "--time-limit"), ("failover", "--rounds")]
)
def test_each_command_refuses_before_it_creates_anything(capsys: Capture, name: str, option: str) -> None:
    cause, way_out = refusal(capsys, f"{name} --system {SLOW_SENTINEL}")
    assert (cause, way_out[0], list(Path().iterdir())) == ("down_after_ms is 1800000 (30 min)", option, [])


@pytest.mark.slow
def test_a_campaign_takes_the_time_limit_that_it_suggests(capsys: Capture) -> None:
    arguments = "campaign --dry-run --hosts lab:3 --for 1d --system zookeeper/init_limit=1000"
    _, way_out = refusal(capsys, arguments)
    code, _, err = command(capsys, *arguments.split(), *way_out)
    assert code == 0, err


def test_a_time_limit_that_is_too_short_for_a_long_timeout_names_it(capsys: Capture) -> None:
    code, _, err = command(capsys, "run", "--hosts", "lab:3", "--system", SLOW_SENTINEL, "--time-limit", "90")
    assert (code, "too short" in err, "down_after_ms is 1800000" in err) == (254, True, True), err


VENDORS_DEFAULTS = [
    "redis-sentinel/down_after_ms=60000/failover_timeout_ms=180000",  # Bitnami's, which are longer than Redis's
    "redis-cluster/node_timeout_ms=15000",
    "patroni/ttl_s=30/loop_wait_s=10/retry_timeout_s=10",
    "rabbitmq/net_ticktime_s=60",
]


@pytest.mark.slow
@pytest.mark.parametrize("system", [*registry.names(), *VENDORS_DEFAULTS])
def test_usual_timeouts_are_far_from_the_limit(system: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_length, "DEFAULT_MAX_S", run_length.DEFAULT_MAX_S / 3)
    plan = planned(system=system)
    assert not run_length.is_too_slow(plan, system_of(plan))
