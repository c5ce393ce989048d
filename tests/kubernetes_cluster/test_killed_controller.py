"""After `kill -9` of the controller, every fault is undone, and everything that the run created goes away."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.injectors import wait_for
from tests.support.kubernetes_cluster import Cluster
from tests.support.kubernetes_cluster.pods import wait_until_ready
from tests.support.paths import ROOT

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(900)]

WAIT_S = 180
ETCD = ROOT / "examples/kubernetes/etcd/etcd.yaml"
FAULTS = {"etcd-0": "partition", "etcd-1": "pause", "etcd-2": "kill"}


def injected(folder: Path) -> set[str]:
    """Returns the operations that the nemesis has completed so far."""
    lines = [line for path in folder.glob("results/**/history.jsonl") for line in path.read_text().split("\n")[:-1]]
    return {op["f"] for op in map(json.loads, lines) if op["process"] == "nemesis" and op["type"] == "ok"}


def kill_during_faults(folder: Path, source: str) -> str:
    """Starts a run, kills it while all FAULTS are active, and returns the namespace of its agents."""
    (folder / "plan.toml").write_text(f'system = "etcd"\n[kubernetes]\nmembers = "app=etcd"\n{source}\n')
    faults = [
        f'[[fault]]\ntype = "{name}"\ntargets = "host:{pod}"\nat = "1s"\nfor = "600s"' for pod, name in FAULTS.items()
    ]
    (folder / "faults.toml").write_text("\n".join(faults))
    argv = [sys.executable, "-m", "onethrone", "run", "-v", "--plan=plan.toml", "--schedule=faults.toml"]
    argv.append("--allow-context=onethrone-test")
    output = folder / "output"
    with output.open("w") as file, subprocess.Popen(argv, cwd=folder, stderr=file, start_new_session=True) as run:
        try:
            wait_for(lambda: run.poll() is not None or injected(folder) >= set(FAULTS.values()), "faults", WAIT_S)
            assert run.poll() is None, output.read_text()
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(run.pid, signal.SIGKILL)
    return str(re.findall(r"onethrone-\w+-agents", output.read_text())[0])


def processes(name: str, file: str) -> list[Path]:
    """Returns the /proc folders of the processes whose `file` mentions `name`. The nodes run on this machine."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if name.encode() in (process / file).read_bytes():
                found.append(process)
    return found


def wait_until_removed(cluster: Cluster, agents: str) -> None:
    """Waits until the agents' namespace is gone, and checks that none of their processes is left."""
    uids = [pod["metadata"]["uid"] for pod in Cluster(cluster.folder, agents).get("pods")["items"]]
    assert any(processes(uid, "mountinfo") for uid in uids)
    cluster.kubectl("wait", f"ns/{agents}", "--for=delete", f"--timeout={WAIT_S}s")
    assert not any(processes(uid, "mountinfo") for uid in uids)
    assert not processes(agents, "cmdline")


def test_a_fresh_namespace_is_removed(cluster: Cluster, tmp_path: Path) -> None:
    agents = kill_during_faults(tmp_path, f'manifests = ["{ETCD}"]')
    wait_until_removed(cluster, agents)
    cluster.kubectl("wait", f"ns/{agents.removesuffix('-agents')}", "--for=delete", f"--timeout={WAIT_S}s")


def firewall_rules(namespace: Cluster, pod: str) -> bytes:
    """Returns the nftables rules in the network namespace of an etcd pod."""
    in_pod = processes(namespace.get(f"pod/{pod}")["metadata"]["uid"], "mountinfo")
    [server] = set(in_pod) & set(processes("etcd", "comm"))
    argv = ["nsenter", f"--target={server.name}", "--user", "--net", "nft", "list", "ruleset"]
    return subprocess.check_output(argv, env={"PATH": f"{namespace.folder}/usr/sbin:/usr/sbin:/usr/bin"}, timeout=60)


def test_attached_pods_recover(namespace: Cluster, tmp_path: Path) -> None:
    # Without liveness probes, only Onethrone can end the pause.
    manifests = ETCD.read_text().replace("livenessProbe:", "startupProbe:")
    namespace.kubectl("create", "--filename=-", stdin=manifests)
    wait_until_ready(namespace, *FAULTS)
    agents = kill_during_faults(tmp_path, f'namespace = "{namespace.namespace_name}"')
    assert firewall_rules(namespace, "etcd-0")
    wait_until_removed(namespace, agents)
    wait_until_ready(namespace, *FAULTS)
    assert [firewall_rules(namespace, pod) for pod in FAULTS] == [b"", b"", b""]
    restarts = [pod["status"]["containerStatuses"][0]["restartCount"] for pod in namespace.get("pods")["items"]]
    assert restarts[1] == 0, "the paused server must have been resumed"
    assert restarts[2] > 0
