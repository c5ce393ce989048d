"""Whoever makes hosts is found by the scheme alone, and a wrong text is refused before anything is made."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.extension import Named
from onethrone.harness import UsageError
from onethrone.harness.hosts.provision import images, registry
from onethrone.harness.hosts.provision.interface import HOSTS_MAX, HostSpec
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.hosts import HostsPlan, host_spec, names_of, with_host_spec
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.platform import open_cluster
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugin import Plugin
from tests.journeys import command
from tests.support.paths import ROOT
from tests.support.plugins import installed_plugins, write_entry_points

DEADLINE_S = 120


BROKEN = """
from onethrone.extension import Named
from onethrone.plugin import Plugin

PLUGIN = Plugin(name="broken", summary="", hosts=(Named("broken", lambda: __import__("no_such_module")),))
"""


def providing(scheme: str, provisioner: Any) -> Plugin:
    return Plugin(name="other", summary="", hosts=(Named(scheme, lambda: provisioner),))


@pytest.fixture
def toy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder in which the package of the toy is installed, for this process as for those that it starts."""
    folder = tmp_path / "installed"
    folder.mkdir()
    (folder / "broken_hosts.py").write_text(BROKEN)
    write_entry_points(folder, toy="tests.toys.hosts:PLUGIN", broken="broken_hosts:PLUGIN")
    monkeypatch.syspath_prepend(str(folder))
    monkeypatch.setenv("PYTHONPATH", f"{folder}:{ROOT}")
    with installed_plugins():
        yield folder


def onethrone(*argv: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", "from onethrone.harness.cli import main; main()", *map(str, argv)],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
        cwd=ROOT,
    )


# --- texts ------------------------------------------------------------------------------------------------------------


def test_a_scheme_and_a_number_are_hosts_to_be_made() -> None:
    spec = registry.parse("lab:3")
    assert (spec.names, spec.provisioned, spec.ssh_config) == (("n1", "n2", "n3"), True, None)
    assert len(registry.parse(f"lab:{HOSTS_MAX}").names) == HOSTS_MAX


def test_names_are_hosts_that_exist_in_their_order() -> None:
    spec = registry.parse(" c, a,b ", Path("x"))
    assert (spec.names, spec.provisioned, spec.ssh_config) == (("c", "a", "b"), False, Path("x"))
    assert registry.parse("ssh:c,a,b", Path("x")) == spec == registry.existing(("c", "a", "b"), Path("x"))


@pytest.mark.parametrize("text", ["lab:5", "n1,n2,n3"])
def test_the_text_of_a_spec_and_a_plan_of_it_are_that_spec_again(text: str) -> None:
    spec = registry.parse(text)
    assert registry.parse(spec.text) == spec
    assert host_spec(with_host_spec(HostsPlan(simulated=9), spec)) == spec
    assert registry.parse(spec.first(2).text) == spec.first(2)
    assert spec.first(2).names == spec.names[:2]


def test_the_plan_of_a_simulated_run_stands_for_a_lab() -> None:
    assert host_spec(HostsPlan(simulated=3)) == registry.parse("lab:3")


def test_the_plan_of_a_simulated_run_may_have_more_servers_than_there_are_hosts() -> None:
    assert names_of(HostsPlan(simulated=99)) == tuple(f"n{number}" for number in range(1, 100))
    with pytest.raises(UsageError):
        names_of(HostsPlan(simulated=10**15))
    with pytest.raises(UsageError):
        host_spec(HostsPlan(simulated=99))


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("lab", "it is missing"),
        ("lab:", "it is missing"),
        ("lab:0", "from 1 to 50, not '0'"),
        ("lab:51", "not '51'"),
        ("lab:-1", "not '-1'"),
        ("lab:1.5", "not '1.5'"),
        ("lab:٣", "must be from 1 to 50"),
        ("lab:99999999999", "not '99999999999'"),
        ("lab:" + "9" * 1_000_000, "must be from 1 to 50"),
        ("lba:5", "unknown host type 'lba' (did you mean lab?)"),
        ("xyzzy:5", "unknown host type 'xyzzy' (available: lab, containers, vms, ssh"),
        ("", "no hosts were specified"),
        (" , ", "no hosts were specified"),
        ("ssh", "no hosts were specified"),
        ("n1,n2:22", "'n2:22' is not a valid host name"),
        ("n1,-oProxyCommand=x", "is not a valid host name"),
        ("n1,n2,n1", "duplicate host name: n1"),
    ],
)
def test_a_wrong_text_is_refused_with_the_reason_and_what_to_do(text: str, says: str) -> None:
    began = time.thread_time()
    with pytest.raises(UsageError) as caught:
        registry.parse(text)
    assert says in caught.value.message
    assert len(str(caught.value)) < 300
    assert caught.value.remedy or "did you mean" in caught.value.message or "available:" in caught.value.message
    assert time.thread_time() - began < 10


@pytest.mark.slow
@pytest.mark.parametrize("argv", [["run"], ["hosts", "check"], ["hosts", "up", "--dir", "x"]])
@pytest.mark.parametrize("text", ["lab", "lab:0", "lab:99999999999", "lba:5"])
def test_every_command_refuses_a_wrong_text_alike(argv: list[str], text: str) -> None:
    done = command.onethrone(*argv, "--hosts", text).expect(254)
    with pytest.raises(UsageError) as caught:
        registry.parse(text)
    assert done.stderr == f"onethrone: {caught.value}\n"


def test_hosts_that_are_made_have_an_ssh_config_of_their_own() -> None:
    with pytest.raises(UsageError, match="their own OpenSSH config"):
        registry.parse("lab:3", Path("ssh_config"))


def test_nothing_can_be_made_of_hosts_that_exist(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="nothing to create"):
        registry.up(registry.parse("n1,n2"), tmp_path, persistent=True)


def test_a_plan_that_moves_to_other_hosts_takes_no_address_of_the_old_ones_along() -> None:
    old = HostsPlan(names=("a", "b"), network="10.99.0.0/24", addresses={"a": "10.99.0.1", "b": "10.99.0.2"})
    existing = with_host_spec(old, registry.parse("b,c"))
    assert (existing.network, existing.addresses) == ("10.99.0.0/24", {"b": "10.99.0.2"})
    provisioned = with_host_spec(old, registry.parse("lab:3"))
    assert (provisioned.network, provisioned.addresses) == ("", {})


# --- a provisioner that nobody here knows -----------------------------------------------------------------------------


def test_a_package_brings_a_scheme(toy: Path) -> None:
    assert "toy" in registry.schemes()
    assert registry.parse("toy:2") == HostSpec("toy", ("t1", "t2"))
    with pytest.raises(UsageError, match=r"did you mean toy\?"):
        registry.parse("tyo:2")


def test_a_package_that_cannot_be_loaded_is_named(toy: Path) -> None:
    with pytest.raises(UsageError, match=r"'broken', which provides broken hosts: .*no_such_module"):
        registry.parse("broken:2")


def test_a_provisioner_that_lacks_a_method_is_refused() -> None:
    class Old:
        scheme = "old"
        parse = missing = up = down = list = print

    with installed_plugins(providing("old", Old)), pytest.raises(UsageError, match="it is missing missing_tools"):
        registry.provisioner("old")


def test_two_packages_with_one_scheme_are_refused(toy: Path) -> None:
    with installed_plugins(providing("toy", None)), pytest.raises(UsageError, match="both provide 'toy'"):
        registry.parse("toy:2")


def test_a_package_cannot_take_the_place_of_ours() -> None:
    with installed_plugins(providing("lab", None)):
        assert registry.parse("lab:2").names == ("n1", "n2")
        assert registry.schemes().count("lab") == 1


def test_what_the_machine_lacks_is_said_before_anything_is_made(
    toy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOY_LACKS", "1")
    with pytest.raises(
        UsageError, match=r"cannot create toy hosts .*: sshd is missing \(needed for each host's login\)"
    ) as caught:
        registry.up(registry.parse("toy:2"), tmp_path / "hosts")
    assert "apt-get install openssh-server" in caught.value.remedy
    assert not (tmp_path / "hosts").exists()


@pytest.mark.slow
def test_hosts_check_looks_at_hosts_of_an_unknown_kind(toy: Path) -> None:
    done = onethrone("hosts", "check", "--hosts", "toy:2", "--json")
    assert done.returncode == 0, done.stdout + done.stderr
    reports = json.loads(done.stdout)["hosts"]
    assert [(report["host"], report["usable"]) for report in reports] == [("t1", True), ("t2", True)]


@pytest.mark.slow
def test_a_run_connects_to_hosts_of_an_unknown_kind_at_the_addresses_that_it_gives(toy: Path) -> None:
    plan = Plan(hosts=with_host_spec(HostsPlan(), registry.parse("toy:3")))
    with open_cluster(plan, Progress(quiet=True)) as hosts:
        assert [remote.run("echo here").text for remote in hosts.remotes.values()] == ["here"] * 3
        firsts = [addresses[0] for addresses in hosts.addresses.values()]
        assert [first.rpartition(".")[2] for first in firsts] == ["1", "2", "3"]
        assert all(first.startswith("127.") for first in firsts)
        configs = {remote.ssh_config for remote in hosts.remotes.values()}
    assert [config.exists() for config in configs if config] == [False]


@pytest.mark.slow
def test_down_may_be_called_twice_and_says_whether_there_was_something(toy: Path, tmp_path: Path) -> None:
    up = onethrone("hosts", "up", "--hosts", "toy:1", "--dir", tmp_path / "hosts", "--json")
    assert up.returncode == 0, up.stderr
    with Remote("t1", json.loads(up.stdout)["ssh_config"]) as remote:
        assert remote.run("echo here").text == "here"
    assert onethrone("hosts", "down", "--dir", tmp_path / "hosts").returncode == 0
    assert not (tmp_path / "hosts").exists()
    again = onethrone("hosts", "down", "--dir", tmp_path / "hosts")
    assert again.returncode == 254
    assert "no hosts are up in this folder" in again.stderr
    assert "which provides broken hosts:" in again.stderr, "which keeps nothing else from being ended"


def test_down_removes_what_a_killed_controller_left(toy: Path, tmp_path: Path) -> None:
    program = (
        "import sys, time\nfrom pathlib import Path\nfrom onethrone.harness.hosts.provision import registry\n"
        "registry.up(registry.parse('toy:2'), Path(sys.argv[1]))\nprint('up', flush=True)\ntime.sleep(600)"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program, str(tmp_path / "hosts")], stdout=subprocess.PIPE, text=True, cwd=ROOT
    ) as creator:
        assert creator.stdout is not None
        assert creator.stdout.readline() == "up\n"
        pids = json.loads((tmp_path / "hosts" / "toy.json").read_text())
        creator.send_signal(signal.SIGKILL)
    toys = registry.provisioner("toy")
    assert toys.down(tmp_path / "hosts")
    assert not toys.down(tmp_path / "hosts")
    assert not (tmp_path / "hosts").exists()
    until = time.monotonic() + DEADLINE_S
    while any(alive(pid) for pid in pids):
        assert time.monotonic() < until
        time.sleep(0.02)


def alive(pid: int) -> bool:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_bytes() != b""
    return False


@pytest.mark.slow
def test_a_module_path_without_packages_still_knows_ours() -> None:
    """A checkout that is not installed has no entry points at all."""
    program = "from onethrone.harness.hosts.provision import registry; print(registry.schemes())"
    done = subprocess.run(
        ["/usr/bin/env", "python3", "-S", "-c", program],
        capture_output=True, text=True, timeout=DEADLINE_S, check=True, env=os.environ | {"PYTHONPATH": str(ROOT)},
    )  # fmt: skip
    assert done.stdout == "('lab', 'containers', 'vms', 'ssh')\n"


def test_the_build_of_an_image_cleans_up_when_it_is_interrupted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a session of its own it does not hear the terminal's Ctrl-C."""
    # `timeout` passes no signal on until it is back from its fork.
    forked = "until grep -q '^State:.S' /proc/$PPID/status; do sleep 0.02; done"
    trap = f"trap 'kill $!; echo > {tmp_path}/cleaned; exit' TERM"
    script = f"sleep 600 & {trap}; {forked}; echo > {tmp_path}/begun; wait"
    waiting, wait = threading.Event(), subprocess.Popen.wait

    def waits(process: subprocess.Popen[bytes], timeout: float | None = None) -> int:
        waiting.set()
        return wait(process, timeout)

    def interrupt() -> None:
        while not (waiting.is_set() and (tmp_path / "begun").exists()):
            time.sleep(0.02)
        os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(subprocess.Popen, "wait", waits)
    threading.Thread(target=interrupt, daemon=True).start()
    with pytest.raises(KeyboardInterrupt):
        images._run(["timeout", "--foreground", "600", "sh", "-c", script], tmp_path)
    assert (tmp_path / "cleaned").exists()
