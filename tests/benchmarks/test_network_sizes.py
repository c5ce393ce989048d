"""The sizes of network faults, measured from outside, on real systems that a user without root runs.

Target: each size is within 15 % or 10 ms of what was asked.  Datagrams from n1 to n2 carry the time at which they were
sent, by the clock that the hosts of a lab share.  A fault of clients is measured by a request to the real server.
"""

from __future__ import annotations

import json
import os
import socket
import statistics
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import onethrone
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote
from tests.support import ordinary_user
from tests.support.paths import ROOT

LATENCY_MS = 20
DATAGRAMS = 2000
REQUESTS = {"etcd": b"GET /version HTTP/1.0\r\n\r\n", "nats": b"", "zookeeper": b"srvr"}

_RECEIVER = """
import json, socket, time
sock, delays_ms = socket.socket(socket.AF_INET, socket.SOCK_DGRAM), []
sock.bind(("", 9999))
print("ready", flush=True)
try:
    while True:
        sent = float(sock.recv(100))
        delays_ms.append((time.monotonic() - sent) * 1000)
        sock.settimeout(1)
except socket.timeout:
    print(json.dumps(delays_ms), flush=True)
"""
_SENDER = f"""
import socket, time
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for _ in range({DATAGRAMS}):
    sock.sendto(repr(time.monotonic()).encode(), ("n2", 9999))
    time.sleep(0.001)
"""

Size = tuple[str, float, float]
"""Its name, which ends with its unit; what was asked; and what was measured."""


def one_way_ms(lab: Lab) -> list[float]:
    """The delays of the datagrams that arrive."""
    with Remote("n1", lab.ssh_config) as sender, Remote("n2", lab.ssh_config) as other:
        receiver = other.spawn(["python3", "-c", _RECEIVER])
        assert receiver.read_line(60) == b"ready"
        sender.run(["python3", "-c", _SENDER], deadline_s=60)
        return list(json.loads(receiver.read_line(60) or ""))


def answer_ms(cluster: onethrone.Cluster, request: bytes) -> float:
    """The median time from a new connection to n1 until its server's first byte."""
    endpoint, times_ms = cluster.endpoint("n1"), []
    for _ in range(15):
        began = time.monotonic()
        with socket.create_connection((endpoint.host, endpoint.port), 60) as client:
            client.sendall(request)
            assert client.recv(1)
        times_ms.append((time.monotonic() - began) * 1000)
    return statistics.median(times_ms)


def sizes(cluster: onethrone.Cluster, lab: Lab, system: str) -> Iterator[Size]:
    """Each fault adds to the run's latency."""
    yield "latency_ms", LATENCY_MS, statistics.median(one_way_ms(lab))
    with cluster.fault("delay", "n1", delay_ms=150, jitter_ms=50):
        first, median, third = statistics.quantiles(one_way_ms(lab), n=4)
    yield "delay_ms", 150, median - LATENCY_MS
    yield "jitter_ms", 50, third - first
    with cluster.fault("reorder", "n1", percent=30, delay_ms=100):
        late_ms = [delay_ms - LATENCY_MS for delay_ms in one_way_ms(lab) if delay_ms > LATENCY_MS + 99]
    yield "reorder_percent", 30, 100 - 100 * len(late_ms) / DATAGRAMS
    yield "reorder_ms", 100, statistics.median(late_ms)
    with cluster.fault("corrupt", "n1", percent=30, port=9999):
        yield "corrupt_percent", 30, 100 - 100 * len(one_way_ms(lab)) / DATAGRAMS
    usual_ms = answer_ms(cluster, REQUESTS[system])
    with cluster.fault("slow-store", "n1", delay_ms=400):
        yield "slow_store_ms", 400, answer_ms(cluster, REQUESTS[system]) - usual_ms
    with cluster.fault("delay-clients", "n1", delay_ms=150):  # the handshake is late, too
        yield "delay_clients_ms", 150, (answer_ms(cluster, REQUESTS[system]) - usual_ms) / 2


def measure(system: str) -> None:
    """Prints the sizes, and the run's verdict."""
    with Lab.up(3) as lab:
        hosts, latency_s = list(lab.hosts), LATENCY_MS / 1000
        with onethrone.Cluster(system, hosts=hosts, ssh_config=lab.ssh_config, latency_s=latency_s) as cluster:
            measured = list(sizes(cluster, lab, system))
    print(json.dumps({"system": system, "uid": os.getuid(), "valid": cluster.result.valid, "sizes": measured}))


@pytest.mark.benchmark
@pytest.mark.timeout(900)
@pytest.mark.parametrize("system", REQUESTS)
def test_each_size_is_within_15_percent_or_10_ms(system: str) -> None:
    program = f"from tests.benchmarks.test_network_sizes import measure; measure({system!r})"
    argv = ["env", f"PYTHONPATH={ROOT}:{sysconfig.get_path('purelib')}", str(ordinary_user.python()), "-c", program]
    with tempfile.TemporaryDirectory() as folder:
        ordinary_user.own(Path(folder))
        done = ordinary_user.run(Path(folder, "etc"), Path(folder), argv, 800)
    assert done.returncode == 0, done.stderr
    print(done.stdout)
    result = json.loads(done.stdout.splitlines()[-1])
    assert result["uid"] != 0
    for name, asked, measured in result["sizes"]:
        assert measured == pytest.approx(asked, rel=0.15, abs=10 if name.endswith("_ms") else 0), name
