"""What one virtual machine can suffer: its power, its clock and its disks.  Not in CI: `make vms`."""

from __future__ import annotations

import contextlib
import json
import shlex
import time
from collections.abc import Callable, Iterator

import pytest

from onethrone.harness.hosts import clock_permission
from onethrone.harness.hosts.check import check_hosts
from onethrone.harness.hosts.injector_client import ARCHIVE, Injector
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.hosts.leftovers import clean
from onethrone.harness.hosts.power_command.client import PowerController, status
from onethrone.harness.hosts.privileges import SharedFolder
from onethrone.harness.hosts.provision import registry
from onethrone.harness.hosts.provision.interface import Hosts
from onethrone.harness.hosts.reboots import await_boot, boot_id
from onethrone.harness.hosts.ssh.remote import Remote
from tests.harness.hosts.provision.machines import leftovers
from tests.support.lab_runs import until

pytestmark = [pytest.mark.lab, pytest.mark.vms, pytest.mark.timeout(900)]

RUN = "/var/lib/onethrone/test-20261225T120000Z"
DATA = f"{RUN}/data"

KILL = f"import json, os; [os.kill(pid, 9) for pid, _ in json.load(open('{RUN}/injector/state.json'))['injector'][%d:]]"
ENDS = {"undone": "", "killed": KILL % 1, "watchdog killed": KILL % 0, "silent": ""}
AHEAD = "import time; print(max(time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) for _ in range(9)))"

Start = Callable[[], Injector]


@pytest.fixture(scope="module")
def vm_hosts() -> Iterator[Hosts]:
    with registry.hosts_for(registry.parse("vms:1"), print) as hosts:
        yield hosts


@pytest.fixture
def remote(vm_hosts: Hosts) -> Iterator[Remote]:
    with Remote("n1", vm_hosts.ssh_config, connect_deadline_s=60) as host:
        host.measure()
        yield host


@pytest.fixture
def started(remote: Remote) -> Iterator[Start]:
    """Starts an injector.  It heals soon, but gets heartbeats until the test closes it."""
    with contextlib.ExitStack() as stack:
        stack.callback(clean, remote, "/var/lib/onethrone", force=True)
        own = stack.enter_context(Remote("n1", remote.ssh_config))  # an injector's client may replace its connection
        own.slowness = remote.slowness
        yield lambda: stack.enter_context(Injectors({"n1": own}, f"{RUN}/injector", heal_after_s=15))["n1"]


def test_a_machine_has_every_capability_and_a_network_that_leads_nowhere(vm_hosts: Hosts, remote: Remote) -> None:
    (report,) = check_hosts(vm_hosts.names, vm_hosts.ssh_config)
    assert report.usable, report.findings
    assert set(report.capabilities.values()) == {""}
    assert clock_permission.obstacle(report.facts) == ""
    (route,) = remote.run("ip route").text.splitlines()
    assert "scope link" in route


def test_a_frozen_machine_loses_the_time_and_one_without_power_what_was_not_synced(
    vm_hosts: Hosts, remote: Remote
) -> None:
    assert vm_hosts.power_command is not None
    with PowerController(vm_hosts.power_command, 60) as power:
        uptime = "cut -d' ' -f1 /proc/uptime"
        began, before = time.monotonic(), float(remote.run(uptime, deadline_s=120).text)
        power.do("freeze", "n1")
        time.sleep(3)
        power.do("thaw", "n1")
        remote.reconnect()
        lost_s = time.monotonic() - began - (float(remote.run(uptime, deadline_s=120).text) - before)
        assert lost_s > 2.5
        boot = boot_id(remote)
        remote.run("echo synced > /root/synced && sync && echo lost > /root/lost", deadline_s=120)
        power.do("power-off", "n1")
        assert status(vm_hosts.power_command, "n1") == "off"
        power.do("power-on", "n1")
        await_boot(remote, SharedFolder(remote, "", RUN), "/root/none")
        assert boot_id(remote) != boot
        assert remote.run("ls /root", deadline_s=120).text.split() == ["synced"]


def test_a_machines_clock_is_set_and_right_again_however_the_fault_ends(remote: Remote, started: Start) -> None:
    """It is undone; or the injector is killed; or its watchdog, too; or the controller is silent for too long."""

    def lead_s() -> float:
        return float(remote.run(["python3", "-Sc", AHEAD], deadline_s=60).text)

    right_s = lead_s()
    for how, command in ENDS.items():
        injector = started()
        request = {"fault": "f1", "change": "jump", "offset_ms": -3_600_000}
        verified = injector.request("host-clock", 60, **request).expect()
        assert verified["ahead_ms"] == pytest.approx(-3_600_000, abs=1)
        assert lead_s() - right_s == pytest.approx(-3600, abs=0.1)
        if how == "undone":
            assert injector.request("undo", 60, fault="f1").expect()["ahead_ms"] == pytest.approx(0, abs=1)
            drift = injector.request("host-clock", 60, fault="f2", change="drift", rate=2).expect()
            assert drift["ahead_later_ms"] - drift["ahead_ms"] > 200
            until(lambda: lead_s() - right_s > 2, 120, "the clock gains")
            injector.request("undo", 60, fault="f2").expect()
        injector.close()
        remote.run(f"python3 -c {shlex.quote(command)}", deadline_s=60)
        if how == "watchdog killed":
            clean(remote, "/var/lib/onethrone")
        until(lambda: abs(lead_s() - right_s) < 0.05, 120, f"the clock is right ({how})", every_s=1)
        clean(remote, "/var/lib/onethrone", force=True)


# ---- disks that are slow or fail ----


def test_a_disk_is_slow_and_fails_and_nothing_of_it_stays_however_the_fault_ends(
    remote: Remote, started: Start
) -> None:
    """It is undone; or the injector is killed; or its watchdog, too; or the controller is silent for too long."""
    for how, command in ENDS.items():
        injector = started()
        injector.request("map-disk", 120, path=DATA).expect()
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
        if how == "watchdog killed":
            clean(remote, "/var/lib/onethrone")
        until(lambda: not leftovers(remote), 120, f"nothing is left ({how})", every_s=1)
        clean(remote, "/var/lib/onethrone", force=True)


def test_a_disk_that_lied_has_only_what_came_before_and_nothing_of_it_stays(remote: Remote, started: Start) -> None:
    """The first lie is undone, the second is healed as after a silence, and in the third the injector is killed."""
    injector = started()
    injector.request("map-disk", 120, path=DATA).expect()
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
    until(lambda: not leftovers(remote), 120, "nothing is left", every_s=1)


def test_a_disk_that_hangs_holds_up_no_other_request_and_its_lie_is_in_doubt(remote: Remote, started: Start) -> None:
    injector = started()
    disk = injector.request("map-disk", 120, path=DATA).expect()["disk"]
    injector.request("start", 60, server={"argv": ["sleep", "1000"]}).expect()

    def suspend(flags: int) -> None:
        code = "from onethrone.nemesis.injector import device_mapper as dm; "
        code += f"dm._call(dm._SUSPEND, '{disk}-failing', {flags})"
        remote.run(["env", f"PYTHONPATH={RUN}/injector/{ARCHIVE}", "python3", "-c", code])

    def has_given_up() -> bool:
        return injector.request("status").expect()["servers"]["server"]["pid"] is None

    suspend(2)  # DM_SUSPEND_FLAG
    try:
        injector.send(lie := injector.prepare({"do": "lie", "fault": "f1"}))
        until(has_given_up, 300, "the lie is undone", every_s=1)
    finally:
        suspend(0)
    answer = injector.wait(lie, time.monotonic() + 300)
    assert answer.unknown
    assert "the disk did not answer within" in answer.error
    assert injector.request("status").expect()["faults"] == []
