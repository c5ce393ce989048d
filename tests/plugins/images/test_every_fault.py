"""Every fault type reaches a server in its container, or is refused by name.  Nothing is left after `kill -9`."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import tomli_w

import onethrone
from onethrone.checker.history import read
from onethrone.errors import HarnessError, UsageError
from onethrone.nemesis.faults import FAULT_TYPES
from tests.plugins.images import systems
from tests.support import images
from tests.support.lab_runs import faults, until
from tests.support.paths import ROOT
from tests.support.processes import wait_for_exit
from tests.support.sandbox import NEEDS_ROOT, Sandbox, sandbox

pytestmark = [pytest.mark.compose, pytest.mark.lab, pytest.mark.timeout(1800)]

Evidence = dict[str, Any]
REACHED: dict[str, tuple[dict[str, Any], Callable[[Evidence], object]]] = {
    "kill": ({}, lambda seen: seen["gone"]),
    "stop": ({}, lambda seen: seen["gone"] and not seen["killed_after_stop"]),
    "host-kill": ({}, lambda seen: seen["gone"]),
    "pause": ({}, lambda seen: seen["states"] == ["T"]),
    "freeze": ({}, lambda seen: seen["status"] != "running"),
    "cpu-throttle": ({"percent": 10, "period_ms": 200}, lambda seen: len(seen["pids"]) == 2 and seen["ran_percent"]),
    "clock": ({"change": "jump", "offset_ms": 60_000}, lambda seen: seen["lead_ms"] > 59_000),
    "step-down": ({}, lambda seen: "etcdctl version" in seen["answer"]),
    "isolate-clients": ({}, lambda seen: seen["ports"]),
    "disk-slow": ({"delay_ms": 100}, lambda seen: seen["syncs"] and seen["longest_ms"] >= 100),
    "disk-failing": ({}, lambda seen: seen["syncs"]),
    "disk-full": ({}, lambda seen: seen["free_bytes"] == 0),
    "power-cut": ({}, lambda seen: "lost_bytes" in seen),
    "wipe": ({}, lambda seen: any(name.startswith("layer/var/lib/etcd/") for name in seen["files"])),
    "restore": ({}, lambda seen: seen["changed_files"]),
    "truncate": ({}, lambda seen: seen["file"].startswith("layer/var/lib/etcd/")),
    "bitflip": ({}, lambda seen: seen["file"].startswith("layer/var/lib/etcd/")),
    "upgrade": ({"version": "2"}, lambda seen: seen["runs"].endswith("/rootfs")),
    "rolling-upgrade": ({"version": "2"}, lambda seen: seen["runs"].endswith("/rootfs")),
    "rolling-restart": ({}, lambda seen: seen["gone"]),
    "cold-start": ({"start": "together"}, lambda seen: seen["gone"]),
    "new-address": ({"address": "fresh"}, lambda seen: seen),
}
APART = {
    "full": ["disk-full"],
    "data": ["wipe", "restore", "truncate", "bitflip"],
    "releases": ["upgrade", "cold-start", "new-address"],
}
RUNS = {
    "others": [
        fault_type for fault_type in REACHED if all(fault_type not in fault_types for fault_types in APART.values())
    ],
    **APART,
}
"""Some kinds cannot be in one run."""
REFUSED = ("host-clock", "delete-pod")
"""A lab has no means for these, with or without containers."""
OF_THE_NETWORK = ("dns", "delay-clients", "reorder-clients", "corrupt-clients", "slow-store", "lose-replies", "load")
MEMBERSHIP_CHANGES = ("add-member", "remove-member", "replace-member")
"""These need a system with membership commands. tests/faults/test_fault_types.py runs them in a container."""


def evidence(run: Path, fault_type: str) -> Evidence:
    """What the hosts verified at the start and the end of the faults of this kind.  The first value counts."""
    ops = [op for op in read(run) if (op.process, op.type, op.f) == ("nemesis", "ok", fault_type)][::-1]
    return {key: value for op in ops for own in op.value.get("evidence", {}).values() for key, value in own.items()}


def schedule(folder: Path, *faults: dict[str, Any]) -> Path:
    (path := folder / "schedule.toml").write_text(tomli_w.dumps({"fault": list(faults)}))
    return path


def test_the_table_has_every_fault_type_that_a_container_could_hide_from() -> None:
    """A container has the network of its host."""
    others = {name for name, fault_type in FAULT_TYPES.items() if not fault_type.shaped} - set(OF_THE_NETWORK)
    assert others == {*REACHED, *REFUSED, *MEMBERSHIP_CHANGES}


@pytest.mark.parametrize("fault_types", RUNS.values(), ids=RUNS)
def test_faults_reach_etcd_in_an_image_without_a_shell(fault_types: list[str], tmp_path: Path) -> None:
    with onethrone.Cluster(systems.etcd(tmp_path), hosts="lab:3", faults=fault_types, results=tmp_path) as cluster:
        for fault_type in fault_types:
            targets = () if fault_type.startswith("rolling") else ("all" if fault_type == "cold-start" else "leader",)
            cluster.fault(fault_type, *targets, for_s=5, **REACHED[fault_type][0]).heal()
            cluster.wait_for_convergence()
    seen = {fault_type: evidence(cluster.folder, fault_type) for fault_type in fault_types}
    print(*(f"{fault_type}: reached: {seen[fault_type]}" for fault_type in fault_types), sep="\n")
    assert [fault_type for fault_type in fault_types if not REACHED[fault_type][1](seen[fault_type])] == []
    assert cluster.result.violations == []


@pytest.mark.parametrize("fault_type", REFUSED)
def test_a_fault_that_a_lab_lacks_is_refused_before_the_run(fault_type: str, tmp_path: Path) -> None:
    params = {"change": "jump", "offset_ms": 1000} if fault_type == "host-clock" else {}
    path = schedule(tmp_path, {"type": fault_type, "at": "1s", "for": "1s", "targets": "leader", **params})
    with pytest.raises(UsageError, match=fault_type):
        onethrone.run(systems.etcd(tmp_path), hosts="lab:3", schedule=path, results=tmp_path)


@pytest.mark.parametrize(
    ("change", "error", "words"),
    [
        ({"Entrypoint": ["/nothing"]}, UsageError, "the container cannot run its command.*/nothing"),
        ({"Volumes": {"/etc/passwd/below": {}}}, HarnessError, "the container cannot be started: .*/etc/passwd/below"),
    ],
    ids=["theirs", "ours"],
)
def test_a_container_that_does_not_start_is_no_crash(
    change: dict[str, Any], error: type[Exception], words: str, tmp_path: Path
) -> None:
    path = systems.toy(tmp_path)
    path.write_text(systems.TOY[systems.TOY.index("ready =") :])
    images.busybox().derive("toy", **change).archive(tmp_path / "toy.tar")
    with pytest.raises(error, match=words):
        onethrone.run(path, hosts="lab:3", results=tmp_path)


def test_a_trigger_sees_the_containers_output(tmp_path: Path) -> None:
    waiting = {"type": "pause", "at": "1s", "for": "1s", "targets": "reporter"}
    waiting_for = {"when": {"event": "elected", "within_s": 40}}
    path = schedule(tmp_path, waiting | waiting_for, {"type": "kill", "at": "2s", "for": "45s", "targets": "leader"})
    run = onethrone.run(systems.etcd(tmp_path), hosts="lab:3", schedule=path, results=tmp_path)
    assert {"late_ms", "states"} <= evidence(run.folder, "pause").keys()


@pytest.mark.parametrize(("flags", "loses"), [("", False), ("--unsafe-no-fsync", True)])
def test_a_power_cut_takes_from_the_layer_what_was_not_synced(flags: str, loses: bool, tmp_path: Path) -> None:
    path = schedule(tmp_path, {"type": "power-cut", "at": "10s", "for": "1s", "targets": "all"})
    settings = {"flags": flags}
    run = onethrone.run(systems.etcd(tmp_path), hosts="lab:3", schedule=path, settings=settings, results=tmp_path)
    assert "unmodeled" not in evidence(run.folder, "power-cut")
    assert bool(run.violations) is loses, run.summary


def test_a_clock_fault_reaches_a_jvm_whose_entrypoint_changes_its_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kill makes the other servers log while their clocks are a day ahead."""
    jump = {"type": "clock", "at": "1s", "for": "15s", "targets": "all", "change": "jump", "offset_ms": 86_400_000}
    path = schedule(tmp_path, jump, {"type": "kill", "at": "6s", "for": "2s", "targets": "leader"})
    with images.registry() as served:
        monkeypatch.setenv("ZOOKEEPER_IMAGE", served.push(images.zookeeper()))
        run = onethrone.run(ROOT / "examples/compose/zookeeper/compose.yaml", schedule=path, results=tmp_path)
    assert evidence(run.folder, "clock")["backend"] == "vdso"
    for log in [next(run.folder.glob(f"**/{host}/server.log")) for host in ("zoo1", "zoo2", "zoo3")]:
        assert len(set(re.findall(r"^\d{4}-\d\d-\d\d", log.read_text(), re.MULTILINE))) >= 2
    assert run.violations == []


# ---- candidates ------------------------------------------------------------------------------------------------------

WATCHER = """#!/usr/bin/python3
import os, time
while True:
    print("ACT" if os.environ["ONETHRONE_NAME"] == "n1" else "WANT")
    print("ahead", round(time.time() - float(open("/proc/uptime").read().split()[0])))
    time.sleep(0.2)
"""
STATIC_WATCHER = """#!/bin/busybox sh
while true; do
    test $ONETHRONE_NAME = n1 && echo ACT
    echo ahead $(($(date +%s) - $(cut -d. -f1 /proc/uptime))); sleep 0.2
done
"""


@pytest.mark.parametrize("is_static", [False, True])
def test_a_clock_fault_reaches_a_candidate_or_is_left_out_by_name(is_static: bool, tmp_path: Path) -> None:
    if not is_static:
        image = images.python().derive("watcher", {"/watch": WATCHER}, Entrypoint=["/watch"], User="app")
    else:
        image = images.Image("watcher", [images.installed("/bin/busybox")])
        image = image.derive("watcher", {"/watch": STATIC_WATCHER}, Entrypoint=["/watch"])
    fault = {"type": "clock", "at": "2s", "for": "4s", "targets": "n1", "change": "jump", "offset_ms": 500_000}
    run = onethrone.run(
        store="none", candidate=str(image.archive()), schedule=schedule(tmp_path, fault), results=tmp_path
    )
    [log] = run.folder.glob("**/n1/server.log")
    leads_s = [int(line.split()[1]) for line in log.read_text().splitlines() if line.startswith("ahead")]
    assert ("clock" in run.verdict.untestable.faults) is is_static
    assert (max(leads_s) - leads_s[0] >= 499) is not is_static


ELECTOR = """#!/usr/bin/python3
import json, os, re, ssl, sys, time, urllib.request
text, me = open(os.environ["KUBECONFIG"]).read(), os.environ["ONETHRONE_NAME"]
url = re.search('server: "(.*?)"', text)[1] + "/apis/coordination.k8s.io/v1/namespaces/default/leases"
headers = {"Authorization": "Bearer " + re.search('token: "(.*?)"', text)[1], "Content-Type": "application/json"}
lease_s, name, seen, seen_at, held_until = float(os.environ["ONETHRONE_LEASE_S"]), sys.argv[1], None, 0, 0

def call(method, path, body=None):
    request = urllib.request.Request(url + path, body and json.dumps(body).encode(), headers, method=method)
    return json.load(urllib.request.urlopen(request, timeout=2, context=ssl._create_unverified_context()))

while True:
    try:
        if not call("GET", "?fieldSelector=metadata.name=" + name)["items"]:
            call("POST", "", {"metadata": {"name": name}, "spec": {}})
        lease, now = call("GET", "/" + name), time.monotonic()
        if lease["metadata"]["resourceVersion"] != seen:
            seen, seen_at = lease["metadata"]["resourceVersion"], now
        if lease["spec"].get("holderIdentity") in (None, me) or now > seen_at + lease_s:
            lease["spec"], lease["metadata"]["annotations"] = {"holderIdentity": me}, {"at": str(now)}
            call("PUT", "/" + name, lease)
            held_until = now + lease_s / 2
    except OSError as error:
        print(error)
    if time.monotonic() < held_until:
        print("ACT")
    time.sleep(0.3)
"""


def test_a_candidate_in_an_image_competes_for_a_kubernetes_lease(tmp_path: Path) -> None:
    image = images.python().derive("elector", {"/elector": ELECTOR}, Entrypoint=["/elector"], User="65532:65532")
    fault = {"type": "kill", "at": "3s", "for": "15s", "targets": "leader"}
    path = schedule(tmp_path, fault, fault | {"type": "pause", "at": "20s"})
    with images.registry() as served:
        candidate = f"{served.push(image)} my-lease"
        run = onethrone.run(store="kubernetes", candidate=candidate, lease_time_s=5, schedule=path, results=tmp_path)
    print(run.summary)
    assert run.violations == []
    assert len({op.process for op in run.ops() if op.f == "act"}) >= 2
    assert evidence(run.folder, "pause")["states"] == ["T"]


# ---- however we die --------------------------------------------------------------------------------------------------


def start_and_pause(machine: Sandbox, *hosts: str | Path) -> subprocess.Popen[str]:
    """A run with a container that is paused."""
    path = schedule(machine.home, {"type": "pause", "at": "1s", "for": "60s", "targets": "n2"})
    options = ("--system", systems.toy(machine.home), "--schedule", path, "--heal-after", "12s")
    results = machine.home / f"results-{len(list(machine.home.iterdir()))}"
    controller = machine.start_onethrone("run", *hosts, *options, "--results", results)
    history = results / "current/history.jsonl"

    def is_paused() -> bool:
        assert controller.poll() is None, controller.communicate()
        return history.exists() and bool(faults(history, "ok"))

    until(is_paused, 600, "the fault is in force")
    assert len(pids_of(machine, "echo stops")) >= 3
    return controller


def pids_of(machine: Sandbox, words: str) -> list[str]:
    return [line.split()[0] for line in machine.as_root("ps -ww -eo pid=,args=").splitlines() if words in line]


def kill(machine: Sandbox, words: str, controller: subprocess.Popen[str]) -> None:
    machine.as_root(f"kill -9 {' '.join(pids_of(machine, words))}")
    wait_for_exit(controller, 900)


@NEEDS_ROOT
@pytest.mark.parametrize("victim", ["import main", "provision.supervisor"], ids=["controller", "lab"])
def test_without_root_nothing_is_left_after_kill_9(victim: str) -> None:
    with sandbox(ordinary=True) as machine:
        before = machine.traces()
        kill(machine, victim, start_and_pause(machine, "--hosts", "lab:3"))
        until(lambda: machine.traces() == before, 300, "everything is gone", every_s=1)


@NEEDS_ROOT
def test_a_lab_that_stays_up_keeps_no_container_after_kill_9() -> None:
    with sandbox(ordinary=True) as machine:
        machine.onethrone("hosts", "up", "--hosts", "lab:3", "--dir", "lab")
        hosts = ("-F", machine.home / "lab/ssh_config", "--hosts", "n1,n2,n3")
        for victim in ("import main", "pyz serve"):  # the controller; the injectors with their watchdogs
            kill(machine, victim, start_and_pause(machine, *hosts, "--yes-i-own-these-hosts"))
            until(lambda: not pids_of(machine, "echo stops"), 300, "the containers are gone", every_s=1)
            assert not machine.as_root("grep -ls container/root /proc/[0-9]*/mountinfo; true")
            machine.onethrone("heal", *hosts, "--force")
            assert not machine.as_root(f"find {machine.home}/lab -name layer")
        machine.onethrone("hosts", "down", "--dir", "lab")
