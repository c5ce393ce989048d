"""Builds short histories of an election through a lease.

    builder = LeaseHistoryBuilder()   # the lock service n1, the candidates n2, n3, n4, and a lease of 10 s
    builder.works("n2", 1, 25)        # n2 reports work five times a second; the reports are folded as in a run
    builder.isolate("n2", 10, 40)
    builder.works("n3", 20, 60)       # so both work as leader from 20 to 25 s
    verdict = builder.finish(60).check(tmp_path)

Times are seconds of the run.  A fault is possible from its `begin`, and sure 20 ms later; likewise for its end.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from tests.checker.history_builder import HistoryBuilder, partition

LEASE_S = 10
FAILOVER_DEADLINE_S = 15
BOOT_S = 3
STEP_S = 0.2
"""Seconds between two work reports."""


def recorded_work_reports(begin: float, end: float) -> list[tuple[float, dict[str, Any]]]:
    """The times of the steady work reports that a host records, each with the fields that count those left out."""
    last = round((end - begin) / STEP_S)
    steps = sorted({0, *(step for step in (1, 2, *range(0, last, 150), last) if 0 < step <= last)})
    folded = [step - previous - 1 for previous, step in pairwise([-1, *steps])]
    return [
        (begin + step * STEP_S, {"folded": count, "gap_ns": round(STEP_S * 1e9)} if count else {})
        for step, count in zip(steps, folded, strict=True)
    ]


class LeaseHistoryBuilder(HistoryBuilder):
    """Keywords other than these replace terms of the lease."""

    def __init__(
        self,
        stores: int = 1,
        candidates: int = 3,
        *,
        uses: dict[str, list[str]] | None = None,
        run: dict[str, Any] | None = None,
        **terms: Any,
    ) -> None:
        hosts = [f"n{sid}" for sid in range(1, stores + candidates + 1)]
        self.stores, self.candidates = hosts[:stores], hosts[stores:]
        ensemble: dict[str, Any] = {host: {"sid": sid} for sid, host in enumerate(hosts, 1)}
        for host in self.candidates:
            ensemble[host] |= {"role": "candidate", "uses": (uses or {}).get(host)}
        store = "zookeeper" if stores else "none"
        lease = {"store": store, "duration_s": LEASE_S, "takeover_s": FAILOVER_DEADLINE_S, "grace_s": LEASE_S} | terms
        deadlines = {"convergence_s": 20, "stepping_down_s": 20, "boot_s": BOOT_S, "detection_s": 5}
        super().__init__(len(hosts), ensemble=ensemble, lease=lease, bounds=deadlines, **(run or {}))
        self._last_line: dict[str, float] = {}
        for host in self.candidates:
            self.drop("state", 0.15, host)
        if stores:
            self.elect("n1", epoch=1, at=0.2, voters=" ".join(self.stores))

    def report_work(
        self, host: str, at: float, window_s: float = STEP_S, time_error: int | None = None, **value: Any
    ) -> None:
        """One `act` op."""
        self.add(host, "info", "act", {"window_ns": round(window_s * 1e9), **value}, at=at, time_error=time_error)
        self._last_line[host] = at

    def works(self, host: str, begin: float, end: float, token: int | None = None, *, lead: bool = False) -> None:
        """Steady work reports.  The first window reaches back to the host's previous line, so add them in order."""
        if lead:
            self.add(host, "info", "lead", {"token": token}, at=begin - 0.01)
        self.report_work(host, begin, 0.01 if lead else begin - self._last_line.get(host, 0.1), token=token)
        for at, folded in recorded_work_reports(begin, end)[1:]:
            self.report_work(host, at, token=token, **folded)

    def probes(self, host: str, begin: float, end: float, token: int | None = None) -> None:
        """Like `works`, but seen by a probe, whose window is always short."""
        self._last_line[host] = begin - STEP_S
        self.works(host, begin, end, token)

    def want(self, host: str, at: float) -> None:
        self.add(host, "info", "want", at=at)
        self._last_line[host] = at

    def restart(self, host: str, at: float) -> None:
        """The candidate exits by itself, and is started again a second later."""
        self.add(host, "info", "stopped", {"how": "exit", "code": 1}, at=at)
        self.started(host, at + 1)
        self._last_line[host] = at + 1

    def effect(self, fault_type: str, effects: Any, begin: float, end: float | None, **fields: Any) -> None:
        self.fault(f"f{len(self.entries)}", fault_type, effects, begin, end, **fields)

    def isolate(self, host: str, begin: float, end: float | None = None) -> None:
        others = " ".join(other for other in self.hosts if other != host)
        self.effect("partition", partition(host, others), begin, end, hosts=[host])

    def pause(self, host: str, begin: float, end: float | None = None) -> None:
        self.effect("pause", [{"paused": [host]}], begin, end, hosts=[host])

    def kill(self, host: str, begin: float, end: float | None = None, *, serves_after_s: float | None = 1) -> None:
        """A single store leads again `serves_after_s` after its restart."""
        self.effect("kill", [{"down": [host]}], begin, end, hosts=[host])
        self.stopped(host, begin + 0.01)
        if end is not None:
            self.started(host, end + 0.01)
            self._last_line[host] = end + 0.01
            if self.stores == [host] and serves_after_s is not None:
                self.elect(host, self.epochs[host][0] + 1, end + serves_after_s, voters=host)

    def starve(self, host: str, begin: float, end: float, late_s: float) -> None:
        self.add(host, "info", "starved", {"late_ns": round(late_s * 1e9)}, at=begin)
        self.add(host, "info", "recovered", at=end)

    def finish(self, at: float, **fields: Any) -> LeaseHistoryBuilder:
        """Ends the run."""
        self.phase("end", at)
        self.end(at + 1, **fields)
        return self


def handover(stops_at: float = 17, **terms: Any) -> LeaseHistoryBuilder:
    """n2 leads, and is isolated from 10 to 40 s.  It works as leader until `stops_at`.  n3 works from 20 s to the end,
    at 90 s.
    """
    builder = LeaseHistoryBuilder(**terms)
    builder.works("n2", 1, stops_at)
    builder.isolate("n2", 10, 40)
    builder.works("n3", 20, 90)
    return builder.finish(90)
