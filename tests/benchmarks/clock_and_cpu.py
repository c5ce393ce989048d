"""Measures `clock` and `cpu-throttle` from outside the hosts, and prints each size as a line of JSON.

    python3 clock_and_cpu.py etcd

A server's clock is read from its own log: we make it log a line, and compare that timestamp with our clock.  Its share
of the time is sampled from /proc.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import sys
import time
from pathlib import Path

import onethrone

POKES = {
    "etcd": b'POST /v3/lease/revoke HTTP/1.0\r\nContent-Length: 9\r\n\r\n{"ID": 7}',
    "nats": b"hello\r\n",
    "zookeeper": b"srvr",
}
"""A request that makes the server log a line."""
PROGRAMS = {"etcd": "etcd", "nats": "nats-server", "zookeeper": "java"}
TIMESTAMP = re.compile(rb"\d\d:(\d\d):(\d\d)[.,](\d+)")
ZONE_S = 900
"""Time zones differ by multiples of this."""


class Server:
    """A follower, as this machine sees it."""

    def __init__(self, cluster: onethrone.Cluster, system: str) -> None:
        self.host = cluster.followers()[0]
        self._endpoint, self._poke = cluster.endpoint(self.host), POKES[system]
        running = self._processes(PROGRAMS[system], "SR")
        with cluster.pause(self.host):
            (self._process,) = self._processes(PROGRAMS[system], "T") & running
        cluster.wait_for_convergence()

    def _processes(self, program: str, states: str) -> set[Path]:
        found = set()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                is_ours = process.stat().st_uid == os.getuid() and (process / "comm").read_text().strip() == program
                found |= {process} if is_ours and state_of(process) in states else set()
        return found

    def read_clock(self) -> tuple[float, float]:
        """Our time and how far the server is ahead, in seconds, from the fastest of several tries."""
        _, at, stamp = min(self._try_reading() for _ in range(10))
        return at, (stamp - at + ZONE_S / 2) % ZONE_S - ZONE_S / 2

    def _try_reading(self) -> tuple[float, float, float]:
        with (self._process / "fd/1").open("rb") as log, socket.socket() as connection:
            log.seek(0, os.SEEK_END)
            before = time.time()
            connection.connect((self._endpoint.host, self._endpoint.port))
            connection.sendall(self._poke)
            while not (stamp := TIMESTAMP.search(log.read())):
                if time.time() > before + 1:
                    return float("inf"), 0.0, 0.0
                time.sleep(0.0005)
            after = time.time()
        return after - before, (before + after) / 2, 60 * int(stamp[1]) + float(stamp[2] + b"." + stamp[3])

    def gain_ms(self, seconds: float) -> float:
        """What its clock gains in this time."""
        began, first = self.read_clock()
        time.sleep(seconds)
        ended, second = self.read_clock()
        return 1000 * (second - first) * seconds / (ended - began)

    def share(self, seconds: float) -> tuple[float, float]:
        """The percentage of the time in which it is not stopped, and its median stop in ms."""
        edges, stopped, until = [], True, time.monotonic() + seconds
        while time.monotonic() < until:
            if (state_of(self._process) == "T") != stopped:
                stopped = not stopped
                edges.append(time.monotonic())
            time.sleep(0.0005)
        stops = sorted(end - begin for begin, end in zip(edges[1::2], edges[2::2], strict=False))
        return 100 - 100 * sum(stops) / (edges[2 * len(stops)] - edges[0]), 1000 * stops[len(stops) // 2]


def state_of(process: Path) -> str:
    return (process / "stat").read_text().rpartition(")")[2].split()[0]


def main(system: str) -> None:
    def show(size: str, asked: float, measured: float) -> None:
        print(json.dumps({"system": system, "size": size, "asked": asked, "measured": round(measured, 1)}), flush=True)

    with onethrone.Cluster(system, hosts="lab:3", faults=["clock", "cpu-throttle", "pause"]) as cluster:
        server = Server(cluster, system)
        for percent, period_ms in ((50, 100), (20, 500)):
            with cluster.fault("cpu-throttle", server.host, percent=percent, period_ms=period_ms):
                ran_percent, stop_ms = server.share(5)
            show("share_percent", percent, ran_percent)
            show("stop_ms", period_ms * (100 - percent) / 100, stop_ms)
        for rate in (0.5, 2):
            with cluster.fault("clock", server.host, change="skew", rate=rate):
                show("drift_in_2_s_ms", 2000 * (rate - 1), server.gain_ms(2))
        with cluster.fault("clock", server.host, change="freeze"):
            show("freeze_of_1_s_ms", -1000, server.gain_ms(1))
        cluster.wait_for_convergence()
        _, lead_s = server.read_clock()
        with cluster.fault("clock", server.host, change="jump", offset_ms=500):
            show("jump_ms", 500, 1000 * (server.read_clock()[1] - lead_s))


if __name__ == "__main__":
    main(sys.argv[1])
