"""Each built-in system declares its oldest release, and says so when it meets an older one."""

from __future__ import annotations

import shlex
import zipfile
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.plugins.attach import running_releases
from onethrone.plugins.compose import document, knowledge, recognition
from onethrone.plugins.compose.document import Recognized
from onethrone.plugins.compose.recognition import ServiceLog
from onethrone.plugins.compose.system import format_of, formats
from onethrone.plugins.system_files import in_force
from onethrone.plugins.system_files.in_force import InForceAnswer
from onethrone.plugins.system_files.tables import AssumedTable, SystemFile
from tests.support import reference
from tests.support.lab_runs import onethrone
from tests.support.outputs import command

Capture = pytest.CaptureFixture[str]
REDIS = "1:M 31 Dec 10:00:00.000 # Server started, Redis version {}"
ETCD = "2031-01-01 10:00:00.000000 I | etcdmain: etcd Version: {}"
ETCD_LEADS = "2031-01-01 10:00:01.000000 I | raft: 8e9e05c52164694d became leader at term 2"


def test_every_built_in_system_and_lock_service_declares_one() -> None:
    assert [name for name, declared in reference.oldest_releases_by_system().items() if not declared] == []


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("--system etcd@3.3.15", "etcd 3.3.15 is older than 3.4"),
        ("--system etcd,n3=etcd@3.3.15", "etcd 3.3.15 is older than 3.4"),
        ("--system mongodb --set version=4.2.15", "MongoDB 4.2.15 is older than 5.0"),
        ("--system pysyncobj@0.3.4", "pysyncobj 0.3.4 is older than 0.3.5"),
        ("--system patroni/postgres_version=9.6.9", "PostgreSQL 9.6.9 is older than 10"),
        ("--store redis@3.2.12 --candidate 'sleep 9'", "Redis 3.2.12 is older than 4.0"),
    ],
)
def test_an_older_release_is_refused_before_it_is_fetched(capsys: Capture, arguments: str, problem: str) -> None:
    code, _, err = command(capsys, "run", "--dry-run", "--hosts", "lab:3", *shlex.split(arguments))
    assert (code, f"{problem}, the oldest release that Onethrone supports" in err) == (254, True), err


@pytest.mark.slow
@pytest.mark.parametrize("system", ["etcd@3.4.3", "mongodb@5.0.0", "nomad@1.3.14", "nomad@1.11.2", "patroni@2.0.0"])
def test_the_oldest_release_and_later_ones_are_accepted(capsys: Capture, system: str) -> None:
    code, _, err = command(capsys, "run", "--dry-run", "--hosts", "lab:3", "--system", system)
    assert code == 0, err


def test_the_jars_of_an_older_zookeeper_are_refused(capsys: Capture, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "zookeeper-3.3.6.jar", "w") as jar:
        jar.writestr("org/apache/zookeeper/server/quorum/QuorumPeerMain.class", "")
    zipfile.ZipFile(tmp_path / "slf4j-log4j12.jar", "w").close()
    code, _, err = command(capsys, "run", "--hosts", "lab:3", "--system", "zookeeper", "--set", f"jars={tmp_path}")
    assert (code, "ZooKeeper 3.3.6 is older than 3.4" in err) == (254, True), err


@pytest.mark.slow
@pytest.mark.lab
def test_an_older_build_is_refused_on_the_hosts(tmp_path: Path) -> None:
    (program := tmp_path / "etcd").write_text("#!/bin/sh\necho 'etcd Version: 3.3.25'\necho 'Go Version: go1.19'\n")
    program.chmod(0o755)
    result = onethrone(
        "run", "--hosts", "lab:3", "--system", "etcd", "--set", f"program={program}", "--results", tmp_path / "runs"
    )
    assert (result.returncode, "n1: etcd 3.3.25 is older than 3.4" in result.stderr) == (254, True), result.stderr


@pytest.mark.parametrize(
    ("system", "line", "older", "supported"),
    [
        ("etcd", ETCD, "3.3.8", "3.4.0"),
        ("redis-sentinel", REDIS, "2.8.17", "3.0.5"),
        ("mongodb", "2031-01-01T10:00:00.000+0000 I CONTROL  [initandlisten] db version v{}", "4.2.15", "5.0.0"),
        ("nats", "[1] 2031/01/01 10:00:00.000000 [INF]   Version:  {}", "2.8.4", "2.10.25"),
        ("consul", "           Version: 'v{}'", "1.6.10", "1.15.4"),
        ("nomad", "               Version: {}", "1.2.6", "1.10.0"),
        ("vault", "                 Version: Vault v{}", "1.6.7", "1.19.0"),
        ("rabbitmq", " Starting RabbitMQ {} on Erlang 23.3", "3.8.34", "3.10.8"),
        ("kraft", "[2031-01-01 10:00:00,000] INFO Kafka version: {} (o.a.k.AppInfoParser)", "3.2.3", "3.3.1"),
        ("ovsdb", "2031-01-01T10:00:00Z|00002|ovsdb_server|INFO|ovsdb-server (Open vSwitch) {}", "2.13.8", "3.1.0"),
        (
            "zookeeper",
            "2031-01-01 10:00:00,000 [myid:1] - INFO  [main:Environment] - Server environment:zookeeper.version={}-1",
            "3.3.6",
            "3.4.14",
        ),
    ],
)
def test_the_last_start_in_a_log_shows_the_release(system: str, line: str, older: str, supported: str) -> None:
    log_format, declared = format_of(system), knowledge.oldest_releases_of(system)
    assert log_format is not None
    downgraded = running_releases.find("db1", [line.format(supported), line.format(older)], log_format, declared)
    upgraded = running_releases.find("db1", [line.format(older), line.format(supported)], log_format, declared)
    assert (downgraded and downgraded.version, upgraded) == (older, None)


def etcd_logs(version: str) -> dict[str, ServiceLog]:
    log = ServiceLog("kv1", formats())
    log.feed(ETCD.format(version))
    log.feed(ETCD_LEADS)
    return {"kv1": log}


@pytest.mark.parametrize(("version", "warnings"), [("3.3.8", 1), ("3.4.0", 0)])
def test_an_older_member_of_a_compose_file_gets_a_warning(version: str, warnings: int) -> None:
    logs = etcd_logs(version)
    (tier,) = recognition.tiers(logs)
    notes = document.recognized_keys(tier, logs, AssumedTable()).assumed.notes
    assert sum(f"etcd {version} is older than 3.4" in note for note in notes) == warnings


def test_a_server_may_tell_its_release_itself() -> None:
    file = knowledge.description("patroni")
    assert file is not None
    answer = InForceAnswer(releases={"Patroni": "1.6.5", "PostgreSQL": "12"})
    (note,) = in_force.combine_answers(file, {"a": answer, "b": answer}).notes
    assert note.startswith("warning: Patroni 1.6.5 is older than 2.0")


@pytest.mark.parametrize(
    ("version", "beginning"), [("3.3.8", "kv1: etcd 3.3.8 is older"), ("3.4.0", "compose.yaml: failovers cannot")]
)
def test_unreadable_settings_stop_a_first_boot(version: str, beginning: str) -> None:
    logs, path = etcd_logs(version), Path("compose.yaml")
    keys = Recognized(["kv1"], "etcd", AssumedTable(no_deadlines="KeyError: 'timeout'", unreadable=True))
    with pytest.raises(UsageError, match="KeyError: 'timeout'") as error, document.blaming_old_releases(logs):
        document.require_settings(keys, SystemFile(), path, logs, [])
    assert str(error.value).startswith(beginning)
    document.require_settings(
        keys, SystemFile(guarantees={"convergence": "30s"}), path, logs, []
    )  # as the error advises


def test_a_system_file_needs_a_version_number(tmp_path: Path) -> None:
    text = "start = 'thingd'\npatterns.leads = 'leads'\noldest_releases = [{ product = 'Thing', version = 'new' }]"
    (path := tmp_path / "thing.toml").write_text(text)
    with pytest.raises(UsageError, match="oldest_releases: each entry needs a product and a version"):
        registry.load(str(path))
