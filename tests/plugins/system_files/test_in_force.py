"""The settings in force: what answers add up to, conditional values, and how a script finds its server."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone import on_host
from onethrone.harness import HostError, UsageError
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, Profile
from onethrone.harness.systems.script import Script
from onethrone.plugins.attach import script_on_host
from onethrone.plugins.attach.system import RunningServer, SupportsAttach
from onethrone.plugins.compose import knowledge
from onethrone.plugins.images.containers import Container, Service
from onethrone.plugins.system_files import commands_on_host, in_force, schema
from onethrone.plugins.system_files.commands_on_host import Commands
from onethrone.plugins.system_files.in_force import InForceAnswer
from onethrone.plugins.system_files.tables import InForceTable, SystemFile

THING = """
start = "thingd"
id = "{host}:{client_port}"
ports = [7000]
settings = { wait_s = 1.0, strict = false, mode = "fast" }
in_force.command = "cat $HOST.json"
patterns.leads = 'leads (?P<epoch>\\d+)'
replication = {}
[guarantees]
convergence = "{3 * wait_s}s"
unique-leader = { when = "strict && mode != 'fast'", then = "always" }
"""
FILE = SystemFile(settings={"wait_s": 1.0, "count": 1, "mode": "fast"})
LISTENER = "import socket; s = socket.create_server(('127.0.0.2', 0)); print(s.getsockname()[1], flush=True); input()"


def run_here(script: Script, **env: str) -> str:
    files = {name: base64.b64encode(content).decode() for name, content in script.files.items()}
    request = json.dumps({"command": script.command, "files": files, "env": env, "within_s": 60})
    argv = [sys.executable, script_on_host.__file__]
    result = subprocess.run(argv, input=request, capture_output=True, text=True, timeout=90, check=False)
    if result.returncode:
        raise HostError("here", result.stderr)
    return result.stdout


def attached(tmp_path: Path, **answers: dict[str, Any] | None) -> tuple[Profile, list[str]]:
    """The profile and the ids of servers that give these answers."""
    (path := tmp_path / "thing.toml").write_text(THING)
    for host, answer in answers.items():
        if answer is not None:
            (tmp_path / f"{host}.json").write_text(json.dumps(answer))

    def server(host: str) -> RunningServer:
        def run(script: Script) -> str:
            return run_here(script, HOST=str(tmp_path / host))

        return RunningServer(host, "", 1, ("thingd",), frozenset(), str.encode, lambda *_: "", (), list, {}, run=run)

    planned = registry.create(str(path), None, Ensemble({}))
    assert isinstance(planned, SupportsAttach)
    configured = planned.read_configuration({host: server(host) for host in answers})
    ensemble = Ensemble({host: Node(host, sid) for host, sid in configured.sids.items()})
    system = registry.create(str(path), configured.settings, ensemble)
    return system.profile(), [system.server(host).identity for host in answers]


def checked(profile: Profile) -> dict[str, float]:
    return {spec.guarantee: spec.deadline_s for spec in profile.guarantees if spec.kind != "reported"}


def test_deadlines_guarantees_and_members_follow_the_answers(tmp_path: Path) -> None:
    safe = {"strict": True, "mode": "safe"}
    a = {"settings": {"wait_s": 4, **safe}, "client_port": 7001, "decides": True}
    profile, ids = attached(tmp_path, a=a, b={"settings": {"wait_s": 2}, "eligible": False})
    assert checked(profile).items() >= {"convergence": 12, "unique-leader": 0}.items()
    assert profile.replication is not None
    assert (profile.replication.coordinators, profile.replication.ineligible, ids) == (
        ("a",),
        ("b",),
        ["a:7001", "b:7000"],
    )


def test_the_answers_name_the_settings_to_report_on(tmp_path: Path) -> None:
    tagged = {"eligible": False, "ineligible_setting": "nosync", "untested_settings": ["watchdog"]}
    replication = attached(tmp_path, a={}, b=tagged)[0].replication
    assert replication is not None
    assert (replication.ineligible_setting, replication.untested_settings) == ("nosync", ("watchdog",))


def test_one_lax_server_ends_a_conditional_guarantee(tmp_path: Path) -> None:
    profile, _ = attached(tmp_path, a={"settings": {"strict": True, "mode": "safe"}}, b={"settings": {"strict": False}})
    assert "unique-leader" not in checked(profile)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (None, "settings of b could not be read .*No such file"),
        ({"port": 1}, "invalid output on b"),
        ({"no_deadlines": "it uses TLS"}, "it uses TLS"),
        ({"votes": False}, "b is not a voting member"),
        ({"unformed": True}, "not formed a cluster yet"),
    ],
)
def test_attaching_says_why_it_has_no_deadlines(tmp_path: Path, answer: dict[str, Any] | None, problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        attached(tmp_path, a={}, b=answer)


@pytest.mark.parametrize(
    ("other", "problem"),
    [
        (InForceAnswer({"mode": "a; reboot"}), "not a single word"),
        (InForceAnswer({"wait_s": "reboot"}), "type of its default"),
        (InForceAnswer({"wait_s": -1}), "type of its default"),
        (InForceAnswer({"count": 1.5}), "type of its default"),
        (InForceAnswer({"nothing": 1}), "'nothing'"),
        (InForceAnswer({"mode": "slow"}), "different values for mode (fast, slow)"),
        (InForceAnswer(voters=3), "3 voters, but Onethrone found 1"),
    ],
)
def test_uncertain_answers_leave_the_deadlines_unknown(other: InForceAnswer, problem: str) -> None:
    assert problem in in_force.combine_answers(FILE, {"a": InForceAnswer({"mode": "fast"}), "b": other}).no_deadlines


def test_only_a_command_that_fails_makes_the_settings_unreadable() -> None:
    crashing = SystemFile(in_force=InForceTable(f"{sys.executable} -c '{{}}[\"min-replicas-to-write\"]'"))
    answers = {"a": InForceAnswer(no_deadlines="it uses TLS")}
    assert not in_force.combine_answers(crashing, answers).unreadable
    assumed = in_force.combine_answers(crashing, answers | in_force.ask(crashing, {"b": run_here}))
    assert assumed.unreadable
    assert "KeyError: 'min-replicas-to-write'" in assumed.no_deadlines


def test_an_attached_timeout_beyond_every_range_is_named(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"the servers' wait_s is 360000 \(100 h\), which is outside the range"):
        attached(tmp_path, a={"settings": {"wait_s": 360_000}})


def test_a_coordinator_is_found_by_any_of_its_names() -> None:
    answers = {"db": InForceAnswer(coordinators=("10.0.0.5:2379", "kv2", "elsewhere"))}
    assumed = in_force.combine_answers(FILE, answers, {"kv1": ["10.0.0.5"], "kv2": [], "proxy": ["10.0.0.9"]})
    assert assumed.coordinators == ("kv1", "kv2")
    assert assumed.client_ports == {"kv1": 2379}


@pytest.mark.parametrize(
    ("condition", "problem"), [("mode == safe", "safe is not defined in"), ("mode = 1", "JMESPath")]
)
def test_a_wrong_condition_is_named(tmp_path: Path, condition: str, problem: str) -> None:
    (path := tmp_path / "thing.toml").write_text(THING.replace("strict && mode != 'fast'", condition))
    with pytest.raises(UsageError, match=problem):
        schema.read(path)


def test_a_driver_of_polls_lives_on_and_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands_on_host, "POLL_DEADLINE_S", 60)
    (tmp_path / "data").mkdir()
    config = {"user": "root", "poll": "for n in 1 2; do read -r _; echo $n; done", "poll_driver": True}
    (tmp_path / "commands.json").write_text(json.dumps(config))
    answers = Commands(str(tmp_path / "commands.json"))._answers()
    assert [answer for answer in (next(answers) for _ in range(5)) if answer][:3] == ["1\n", "2\n", "1\n"]


# ---- finding the server ----------------------------------------------------------------------------------------------


@contextlib.contextmanager
def listening(folder: Path, name: str, *arguments: str, **env: str) -> Iterator[tuple[int, int]]:
    """A process with this name that runs in the folder.  Yields its pid and its port."""
    (folder / name).write_text(LISTENER)
    argv = [os.path.realpath(sys.executable), name, *arguments]
    with subprocess.Popen(argv, cwd=folder, env=os.environ | env, stdin=-1, stdout=-1, stderr=-3) as process:
        assert process.stdout is not None
        yield process.pid, int(process.stdout.readline())


def test_a_script_finds_its_own_server_and_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    name = f"thingd{os.getpid()}"
    (tmp_path / "password").write_text("tiger\n")
    (tmp_path / "link").symlink_to(tmp_path / "password")
    (tmp_path / "loop").symlink_to("loop")
    with (
        listening(tmp_path, name) as (other, port),
        listening(tmp_path, name, "--x=1", "--x", "2", A_FILE="link") as own,
    ):
        (tmp_path / "server.pid").write_text(str(own[0]))
        monkeypatch.setenv("ONETHRONE_RUN", str(tmp_path))
        (server,) = on_host.find_all(name)
        assert (server.pid, server.ports, server.address(own[1])) == (own[0], [own[1]], "127.0.0.2")
        assert (server.option("--x"), server.secret("B", "A"), server.read("loop")) == ("2", "tiger", "")
        monkeypatch.setenv("ONETHRONE_PORTS", str(port))
        assert [process.pid for process in on_host.find_all(name)] == [other]
    with pytest.raises(on_host.NotRunning):
        on_host.find(name)


@pytest.mark.slow
def test_kraft_is_read_from_its_properties(tmp_path: Path) -> None:
    lines = ["process.roles=broker,controller", "listeners=A://:9092,CONTROLLER://kafka1:9193"]
    (tmp_path / "server.properties").write_text("\n".join([*lines, "controller.quorum.fetch.timeout.ms = 9000"]))
    file = knowledge.description("kraft")
    assert file is not None
    with listening(tmp_path, "java", "kafka.Kafka", "server.properties") as (_, port):
        answers = in_force.ask(file, {"kafka1": lambda script: run_here(script, ONETHRONE_PORTS=str(port))})
    assumed = in_force.combine_answers(file, answers)
    assert (assumed.no_deadlines, assumed.settings, assumed.ports) == ("", {"fetch_timeout_ms": 9000}, (9193,))


@pytest.mark.parametrize(
    ("system", "command", "variables", "logins"),
    [
        ("etcd", "", {"ETCD_ROOT_PASSWORD": "p"}, [{"name": "root", "password": "p"}]),
        ("etcd", "etcdctl user add root --new-user-password=$PW", {"PW": "p"}, [{"name": "root", "password": "p"}]),
        ("etcd", "etcdctl user add app:p", {}, []),
        ("nats", "--auth t", {}, [{"auth_token": "t"}]),
        (
            "nats",
            '$SYS { users = [{ user: s, pass: x }] } A { users = [{ user: "a", password: "p" }] }',
            {},
            [{"user": "a", "pass": "p"}],
        ),
    ],
)
def test_logins_are_found(system: str, command: str, variables: dict[str, str], logins: list[dict[str, str]]) -> None:
    service = Service(name="db", container=Container(image="db", command=[command], environment=variables))
    assert knowledge.logins(system, [service]) == logins


@pytest.mark.parametrize(
    ("value", "inferred", "note"),
    [(0, (), "b lacks min-replicas"), (1, (), "the servers differ in min-replicas"), (2, (), ""), (0, ("needs",), "")],
)
def test_a_note_names_the_hosts_whose_settings_differ(value: int, inferred: tuple[str, ...], note: str) -> None:
    file = SystemFile(settings={"needs": 0}, in_force=InForceTable(names={"needs": "min-replicas"}))
    answers = {"a": InForceAnswer({"needs": 2}, inferred), "b": InForceAnswer({"needs": value}), "c": InForceAnswer()}
    assumed = in_force.combine_answers(file, answers)
    assert "".join(assumed.notes).partition(":")[0] == note
    assert assumed.uneven == ({"min-replicas": ("b",)} if note else {})
