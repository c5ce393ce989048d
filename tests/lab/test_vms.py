"""Virtual machines as hosts: kinds of fault that only a kernel of one's own may have, and nothing left at the end.

Not in CI: `make vms`.
"""

from __future__ import annotations

import json
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from checker.history import read
from harness import HostError
from harness.hosts import own_clock
from harness.hosts.archive import build
from harness.hosts.boots import await_boot, boot_id
from harness.hosts.check import check_hosts
from harness.hosts.injector_client import Injector
from harness.hosts.leftovers import clean
from harness.hosts.outside.command import PowerOverHosts, status
from harness.hosts.provision import registry
from harness.hosts.provision.base import Hosts
from harness.hosts.provision.images import Recipe
from harness.hosts.root import SharedFolder
from harness.hosts.ssh.remote import Remote
from tests.lab.test_containers import assert_nothing_is_left
from tests.lab.test_run import ONETHRONE, SCHEDULES, faults, onethrone, run_of, until

pytestmark = [pytest.mark.vms, pytest.mark.timeout(900)]

QUEUED = ("delay", "reorder", "duplicate", "corrupt")

RUN = "/var/lib/onethrone/test"
DATA = f"{RUN}/data"
LEFT = "ls -d /sys/block/dm-* /sys/block/loop*/loop; grep /dev/dm- /proc/mounts; find /var/lib/onethrone -name '*.disk'"
"""Prints each device, mount and file of ours."""

PLAN = "[time]\nstart_s = 300\n"
"""Without KVM, servers that start together may take minutes."""

CONVERGENCE_S = 25
"""Without KVM a server takes 8 s to get the 500 transactions that it missed while its machine had no power."""


@pytest.fixture(scope="module")
def hosts() -> Iterator[Hosts]:
    with registry.hosts_for(registry.parse("vms:3"), print) as made:
        yield made


def test_nothing_is_left_of_machines_whose_controller_and_warden_were_killed(tmp_path: Path) -> None:
    recipe = Recipe(boots=True)
    assert_nothing_is_left("vms", recipe.folder(), tmp_path, "kill the warden", timeout_s=800)
    assert recipe.is_built


def test_a_machine_has_a_kernel_of_its_own_and_every_ability(hosts: Hosts) -> None:
    for report in check_hosts(hosts.names, hosts.ssh_config):
        assert report.usable, report.findings
        assert set(report.abilities.values()) == {""}


def test_a_run_delays_and_damages_packets(hosts: Hosts, tmp_path: Path) -> None:
    given = ("-F", str(hosts.ssh_config), "--hosts", ",".join(hosts.names), "--kinds", ",".join((*QUEUED, "kill")))
    ended = onethrone("run", *given, "--time-limit", "120", "--seed", "7", "--results", tmp_path, timeout_s=800)
    assert ended.returncode in (0, 2), ended.stdout + ended.stderr
    run = run_of(tmp_path)
    assert json.loads((run / "results.json").read_text())["valid"] is not False
    verified = {op.f for op in faults(run / "history.jsonl", "ok") if op.value["evidence"]}
    assert len(verified & {*QUEUED}) >= 2, verified


def test_a_run_freezes_a_machine_sets_its_clock_delays_its_packets_and_cuts_its_power(
    hosts: Hosts, tmp_path: Path
) -> None:
    """Nobody is accused, and the machine whose power was cut serves again."""
    assert hosts.outside is not None
    (tmp_path / "plan.toml").write_text(
        f"{PLAN}[hosts]\nnames = {list(hosts.names)}\nssh_config = '{hosts.ssh_config}'\nallow_host_clock = true\n"
        f"outside = {json.dumps(shlex.join(hosts.outside.command))}\n[bounds]\nconvergence_s = {CONVERGENCE_S}\n"
    )
    given = ("--plan", tmp_path / "plan.toml", "--schedule", SCHEDULES / "whole-hosts.json", "--results", tmp_path)
    ended = onethrone("run", *given, timeout_s=850)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    ops = list(read(run_of(tmp_path)))
    over = {op.f: op.value for op in ops if op.process == "nemesis" and op.type == "ok" and op.value["step"] == "stop"}
    assert over.keys() == {"freeze", "host-clock", "delay", "power-cut"}
    assert next(iter(over["freeze"]["evidence"].values()))["lost_ms"] > 9000
    (back,) = over["power-cut"]["hosts"]
    last = [op.value["phase"] for op in ops if op.process == back and op.f == "state"][-1]
    assert last == "broadcast"


def test_a_machine_keeps_its_files_apart_from_the_image_and_the_others(hosts: Hosts) -> None:
    with Remote("n1", hosts.ssh_config) as remote:
        remote.run("echo mine > /etc/mine")
    with Remote("n2", hosts.ssh_config) as remote:
        assert remote.run("test -e /etc/mine", check=False).status == 1


def test_a_frozen_machine_loses_the_time_and_one_without_power_what_was_not_synced() -> None:
    """One machine of its own, since it is down for minutes where there is no KVM."""
    with registry.hosts_for(registry.parse("vms:1"), print) as made, Remote("n1", made.ssh_config) as remote:
        assert made.outside is not None
        with PowerOverHosts(made.outside, 60) as power:
            uptime = "cut -d' ' -f1 /proc/uptime"
            began, before = time.monotonic(), float(remote.run(uptime, deadline_s=120).text)
            power.do("freeze", "n1")
            time.sleep(10)
            power.do("thaw", "n1")
            remote.reconnect()
            lost_s = time.monotonic() - began - (float(remote.run(uptime, deadline_s=120).text) - before)
            assert lost_s > 9.5
            boot = boot_id(remote)
            remote.run("echo synced > /root/synced && sync && echo lost > /root/lost", deadline_s=120)
            power.do("power-off", "n1")
            assert status(made.outside, "n1") == "off"
            power.do("power-on", "n1")
            await_boot(remote, SharedFolder(remote, "", "/var/lib/onethrone/test"), "/root/none")
            assert boot_id(remote) != boot
            assert remote.run("ls /root", deadline_s=120).text.split() == ["synced"]


def test_a_machines_clock_is_set_and_right_again_however_the_fault_ends() -> None:
    """It is undone; or the injector is killed; or its guardian, too; or the controller is silent for a lease."""
    state = "/var/lib/onethrone/test/injector/state.json"
    kill = "import json, os; [os.kill(pid, 9) for pid, _ in json.load(open(%r))['injector'][%d:]]"
    ends = {"undone": "", "killed": kill % (state, 1), "guardian killed": kill % (state, 0), "silent": ""}
    ahead = "import time; print(time.clock_gettime(time.CLOCK_REALTIME) - time.clock_gettime(time.CLOCK_BOOTTIME))"
    with registry.hosts_for(registry.parse("vms:1"), print) as made, Remote("n1", made.ssh_config) as remote:

        def lead_s() -> float:
            return float(remote.run(f"python3 -c '{ahead}'", deadline_s=60).text)

        facts = check_hosts(made.names, made.ssh_config)[0].facts
        assert own_clock.why_not(facts) == ""
        right_s = lead_s()
        for how, command in ends.items():
            SharedFolder(remote, "", "/var/lib/onethrone/test").make()
            injector = Injector(remote, "/var/lib/onethrone/test/injector", lease_s=20 if how == "silent" else 300)
            injector.start(build("nemesis.injector"), 120)
            order = {"fault": "f1", "change": "jump", "offset_ms": -3_600_000}
            verified = injector.request("host-clock", 60, **order).expect()
            assert verified["ahead_ms"] == pytest.approx(-3_600_000, abs=1)
            assert lead_s() - right_s == pytest.approx(-3600, abs=0.1)
            if how == "undone":
                assert injector.request("undo", 60, fault="f1").expect()["ahead_ms"] == pytest.approx(0, abs=1)
            remote.run(f"python3 -c {shlex.quote(command)}", deadline_s=60)
            injector.close()
            if how == "guardian killed":
                clean(remote, "/var/lib/onethrone")
            until = time.monotonic() + 60
            while abs(lead_s() - right_s) > 0.1:
                assert time.monotonic() < until, how
            assert lead_s() - right_s == pytest.approx(0, abs=0.05), how
            clean(remote, "/var/lib/onethrone", force=True)


# ---- disks that are slow or fail ----


def left(remote: Remote) -> str:
    return remote.run(f"{{ {LEFT}; }} 2> /dev/null", deadline_s=60, check=False).text


def test_a_disk_is_slow_and_fails_and_nothing_of_it_stays_however_the_fault_ends() -> None:
    """It is undone; or the injector is killed; or its guardian, too; or the controller is silent for a lease."""
    kill = "import json, os; [os.kill(pid, 9) for pid, _ in json.load(open(%r))['injector'][%d:]]"
    state = f"{RUN}/injector/state.json"
    ends = {"undone": "", "killed": kill % (state, 1), "guardian killed": kill % (state, 0), "silent": ""}
    with registry.hosts_for(registry.parse("vms:1"), print) as made, Remote("n1", made.ssh_config) as remote:
        for how, command in ends.items():
            SharedFolder(remote, "", RUN).make()
            injector = Injector(remote, f"{RUN}/injector", lease_s=20 if how == "silent" else 300)
            injector.start(build("nemesis.injector"), 120)
            injector.request("mount", 120, path=DATA, mapped=True).expect()
            write = f"dd if=/dev/zero of={DATA}/file bs=4k count=1 conv=fsync"
            remote.run(write, deadline_s=60)

            slow = injector.request("disk", 60, fault="f1", delay_ms=500).expect()
            assert " delay " in slow["tables"][0]
            assert slow["write_ms"] >= 490
            assert slow["write_error"] == ""
            began = time.monotonic()
            remote.run(write, deadline_s=60)
            assert time.monotonic() - began > 0.49

            failing = injector.request("disk", 60, fault="f2", fails=True).expect()
            assert " flakey " in failing["tables"][1]
            assert failing["write_error"] == "Input/output error"
            assert remote.run(write, deadline_s=60, check=False).status == 1

            if how == "undone":
                assert injector.request("undo", 60, fault="f2").expect()["write_error"] == ""
                well = injector.request("undo", 60, fault="f1").expect()
                assert [table.split()[2] for table in well["tables"]] == ["linear", "linear"]
                remote.run(write, deadline_s=60)
                injector.request("shutdown", 60).expect()
            injector.close()
            if command:
                remote.run(f"python3 -c {shlex.quote(command)}", deadline_s=60)
            if how == "guardian killed":
                clean(remote, "/var/lib/onethrone")
            until(lambda: not left(remote), 120, f"nothing is left ({how})", every_s=1)
            clean(remote, "/var/lib/onethrone", force=True)


def test_a_disk_that_lied_has_only_what_came_before_and_nothing_of_it_stays() -> None:
    """The first lie is undone, the second is healed as after a lease, and in the third the injector is killed."""
    with registry.hosts_for(registry.parse("vms:1"), print) as made, Remote("n1", made.ssh_config) as remote:
        SharedFolder(remote, "", RUN).make()
        injector = Injector(remote, f"{RUN}/injector", lease_s=300)
        injector.start(build("nemesis.injector"), 120)
        injector.request("mount", 120, path=DATA, mapped=True).expect()
        first = injector.request("start", 60, server={"argv": ["sleep", "1000"], "cwd": DATA}).expect()["pid"]
        for fault, end in (("f1", "undo"), ("f2", "undo-all")):
            remote.run(f"echo before {fault} > {DATA}/old", deadline_s=60)
            assert "drop_writes" in injector.request("lie", 60, fault=fault).expect()["table"]
            assert "another fault" in injector.request("lie", 60, fault="second").error
            remote.run(f"cd {DATA} && echo lost | tee -a old new && sync old new .", deadline_s=60)
            over = injector.request(end, 60, fault=fault).expect()
            assert end == "undo-all" or over["pid"] > first, "the server is started again"
            assert remote.run(f"cd {DATA} && ls && cat old", deadline_s=60).text == f"old\nbefore {fault}"
        injector.request("lie", 60, fault="f3").expect()
        injector.close()
        state = json.loads(remote.run(f"cat {RUN}/injector/state.json", deadline_s=60).text)
        remote.run(f"kill -9 {state['injector'][1][0]}", deadline_s=60)
        until(lambda: not left(remote), 120, "nothing is left", every_s=1)


def words(hosts: Hosts, folder: Path) -> tuple[str, ...]:
    """The command that breaks disks on these hosts."""
    (folder / "plan.toml").write_text(PLAN)
    given = ("--plan", f"{folder}/plan.toml", "--schedule", f"{SCHEDULES}/disks.json", "--results", str(folder))
    return ("run", "-F", str(hosts.ssh_config), "--hosts", ",".join(hosts.names), *given)


def test_a_run_with_slow_and_failing_disks_comes_to_a_verdict(hosts: Hosts, tmp_path: Path) -> None:
    ended = onethrone(*words(hosts, tmp_path), timeout_s=800)
    assert ended.returncode in (0, 2), ended.stdout + ended.stderr
    run = run_of(tmp_path)
    assert json.loads((run / "results.json").read_text())["valid"] is not False
    verified = {op.f: op.value["evidence"] for op in faults(run / "history.jsonl", "ok")}
    assert all(shown["write_ms"] >= 90 for shown in verified["disk-slow"].values())
    assert [shown["write_error"] for shown in verified["disk-failing"].values()] == ["Input/output error"]
    for name in hosts.names:
        with Remote(name, hosts.ssh_config) as remote:
            assert not left(remote)


def test_a_controller_that_is_killed_leaves_no_disk(hosts: Hosts, tmp_path: Path) -> None:
    with (tmp_path / "output").open("w") as output:
        command = [*ONETHRONE, *words(hosts, tmp_path)]
        controller = subprocess.Popen(command, stdout=output, stderr=output)
    history = tmp_path / "current" / "history.jsonl"

    def in_force() -> bool:
        assert controller.poll() is None, (tmp_path / "output").read_text()
        return history.exists() and bool(faults(history, "ok"))

    try:
        until(in_force, 400, "a disk is slow")
    finally:
        controller.send_signal(signal.SIGKILL)
        controller.wait(30)

    def clean_again(name: str) -> bool:
        try:
            with Remote(name, hosts.ssh_config) as remote:
                return not left(remote)
        except HostError:  # a starved machine may not answer
            return False

    for name in hosts.names:
        until(lambda name=name: clean_again(name), 240, f"nothing is left on {name}", every_s=1)  # type: ignore[misc]
