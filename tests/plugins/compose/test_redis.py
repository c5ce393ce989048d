"""Redis and Valkey with Sentinel, from Compose files alone, in the ways in which people write them."""

from __future__ import annotations

import json
import platform
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.conda import conda
from tests.checker.verdicts import largest
from tests.support import images
from tests.support.lab_runs import latest_run, onethrone, uncertain_reasons
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.compose, pytest.mark.pypi, pytest.mark.timeout(900)]

RESULTS = Path("results")
PRIMARY = "172.28.63.11"
KILL = '[[fault]]\ntype = "kill"\ntargets = "leader"\nuntil = "converged"\n'
ISOLATE = '[[fault]]\ntype = "partition"\ntargets = "leader"\nfor = "20s"\n'
HAPROXY = """defaults
  mode tcp
  timeout connect 1s
  timeout client 1m
  timeout server 1m
listen any
  bind *:5000
  server red red:7001
  server blue blue:7002
listen primary
  bind *:5001
  option tcp-check
  tcp-check send "AUTH hunter-2-x\\r\\n"
  tcp-check expect string +OK
  tcp-check send "INFO replication\\r\\n"
  tcp-check expect string role:master
  default-server check inter 500ms fall 2 rise 1 on-marked-down shutdown-sessions
  server red red:7001
  server blue blue:7002
"""


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(services: dict[str, Any], primary: str) -> None:
    """Writes a Compose file in which the service `primary` has the address `PRIMARY`."""
    services = services | {primary: services[primary] | {"networks": {"default": {"ipv4_address": PRIMARY}}}}
    networks = {"default": {"ipam": {"config": [{"subnet": "172.28.63.0/24"}]}}}
    Path("compose.yaml").write_text(json.dumps({"services": services, "networks": networks}))


def write_example(old: str = "", new: str = "") -> None:
    Path("compose.yaml").write_text((ROOT / "examples/compose/redis/compose.yaml").read_text().replace(old, new))
    Path(".env").write_text(f"REDIS_IMAGE={images.redis().archive()}")


def run_and_check(schedule: str, *options: str, system: str = "compose.yaml") -> Verdict:
    Path("schedule.toml").write_text(schedule)
    result = onethrone("run", "--system", system, "--schedule", "schedule.toml", *options, timeout_s=800)
    assert result.returncode in (0, 1, 2), result.stderr
    return check(latest_run(RESULTS))


def assert_fails_over(verdict: Verdict, via: str) -> dict[str, Any]:
    """The application's client wrote before and after the failover.  Returns the run's table `replication`."""
    assert (verdict.violations, uncertain_reasons(verdict)) == ([], [])
    ops = list(read(latest_run(RESULTS)))
    fault = next(op for op in ops if op.process == "nemesis" and op.type == "ok")
    assert {(op.via, op.time > fault.time + 10**9) for op in ops if op.via and op.type == "ok"} == {
        (via, False),
        (via, True),
    }
    return dict(ops[0].value["replication"])


def test_a_quorum_that_the_sentinels_cannot_reach_fails() -> None:
    write_example("6379 2", "6379 4")
    assert run_and_check(KILL).violated == ["convergence"]


@pytest.mark.parametrize(("primary", "violated"), [(PRIMARY, []), ("redis1", ["convergence"])])
def test_sentinels_fail_over_only_if_they_do_not_look_up_the_stopped_primary(primary: str, violated: list[str]) -> None:
    write_example('"monitor main 172.28.63.11', f'"resolve-hostnames yes" "monitor main {primary}')
    assert run_and_check(KILL).violated == violated


def test_min_replicas_to_write_limits_the_window_of_lost_writes() -> None:
    write_example()
    unlimited, limited = (run_and_check(ISOLATE, "--set", f"MIN_REPLICAS={count}") for count in (0, 1))
    assert 0 < largest(limited, "lost-write", "window_s") < 10 < largest(unlimited, "lost-write", "window_s")


def test_two_servers_with_passwords_their_own_ports_and_a_proxy() -> None:
    master = {"REDIS_MASTER_HOST": PRIMARY, "REDIS_MASTER_PORT_NUMBER": "7001", "REDIS_MASTER_PASSWORD": "hunter-2-x"}
    server = {"image": str(images.bitnami("redis").archive())}
    own = master | {"REDIS_PASSWORD": "hunter-2-x"}
    timeouts = {"REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS": "3000", "REDIS_SENTINEL_FAILOVER_TIMEOUT": "4000"}
    sentinel = {
        "image": str(images.bitnami("redis-sentinel").archive()),
        "environment": master | timeouts | {"REDIS_MASTER_SET": "orders", "REDIS_SENTINEL_PASSWORD": "other-3-y"},
        "depends_on": ["blue"],
        "scale": 3,
    }
    proxy = images.with_programs("haproxy", "/usr/sbin/haproxy").derive("haproxy", {"/haproxy.cfg": HAPROXY})
    red, blue = own | {"REDIS_PORT_NUMBER": "7001"}, own | {"REDIS_PORT_NUMBER": "7002"}
    services: dict[str, Any] = {
        "red": server | {"environment": red},
        "blue": server | {"environment": blue | {"REDIS_REPLICATION_MODE": "slave"}},
        "watch": sentinel,
        "proxy": {"image": str(proxy.archive()), "command": "/usr/sbin/haproxy -db -f /haproxy.cfg"},
    }
    # No server has the Sentinels' password, so the extra client can only use the proxy.
    write(services, "red")
    assert assert_fails_over(run_and_check(KILL), "proxy:5001")["deciders"] == ["watch-1", "watch-2", "watch-3"]

    # With the password, it prefers the Sentinels, unless the user names the proxy.
    for name in ("red", "blue"):
        services[name]["environment"]["REDIS_SENTINEL_PASSWORD"] = "other-3-y"
    write(services, "red")
    assert_fails_over(run_and_check(KILL), "Sentinel")
    Path("proxy.toml").write_text('compose = "compose.yaml"\nsettings.via = "proxy:5001"')
    assert_fails_over(run_and_check(KILL, system="proxy.toml"), "proxy:5001")
    assert 69 <= next(iter(read(latest_run(RESULTS)))).value["bounds"]["convergence_s"] < 70


def test_valkey_with_a_sentinel_beside_each_server_and_users_on_its_command_line() -> None:
    here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
    with conda.fetched("valkey-server", "9.1.0", here) as tree:
        image = str(images.redis("valkey", str(tree.path / "bin")).archive())
    script = f"""
        [ -f s.conf ] || printf 'sentinel %s\\n' 'monitor m {PRIMARY} 6379 2' 'auth-user m admin' \\
            'auth-pass m open-4-z' 'down-after-milliseconds m 2000' 'failover-timeout m 3000' > s.conf
        valkey-sentinel s.conf &
        exec valkey-server --user default off --user admin on '>open-4-z' '~*' '&*' +@all \\
            --primaryuser admin --primaryauth open-4-z """
    flags = {"a": "", "b": f"--replicaof {PRIMARY} 6379 --replica-priority 0", "c": f"--replicaof {PRIMARY} 6379"}
    write({name: {"image": image, "command": ["sh", "-c", script + own]} for name, own in flags.items()}, "a")
    replication = assert_fails_over(run_and_check(KILL), "Sentinel")
    assert (replication["deciders"], replication["ineligible"]) == (["a", "b", "c"], ["b"])
