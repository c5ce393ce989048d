"""Provokes a few elections among servers with an unknown log format, to learn what their log lines mean.

In the lab of a first boot, the leader is killed and restarted. If another server took over, the next leader and then a
follower are isolated, which shows how they step down and rejoin. Then each other member is killed and restarted.
Nothing is checked. `plugins.compose.proposal` turns the collected lines into a system file.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Literal

from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.util.process import signals
from onethrone.nemesis import faults, target_lists
from onethrone.nemesis.targets import ClusterView
from onethrone.plugins.compose.proposal import LogTrial, TrialStep

PATIENCE_S, ELECTING_S = 15.0, 45.0
"""Seconds to wait for a failover if no server has reacted, and if some server has."""
QUIET_S, SETTLE_MAX_S = 1.5, 15.0
"""A step ends once the logs are quiet for QUIET_S plus the failover time, and at the latest after SETTLE_MAX_S."""
USUALLY_S = 60.0
PERIOD_S = 0.2
"""Seconds between two reads of the logs."""
REQUEST_S = 30.0


class TrialRun:
    """Injects the faults of a trial. `new_lines` returns what a host's server has logged since the last call."""

    def __init__(
        self, trial: LogTrial, cluster: ConnectedHosts, deployment: Deployment, new_lines: Callable[[str], list[str]]
    ) -> None:
        self._trial, self._cluster, self._deployment, self._new_lines = trial, cluster, deployment, new_lines
        self._failover_s = self._news_at = 0.0
        self._heard: set[str] = set()

    def run(self, patience_s: float, restart_s: float) -> None:
        """Kills and isolates the members in turn, and feeds their logs to the trial. Raises HostError.

        Args:
            patience_s: The minimum time to wait for a failover.
            restart_s: How long the members took to boot.
        """
        self._slow_restart_s = restart_s if restart_s > SETTLE_MAX_S else 0.0
        self._patience_s = max(PATIENCE_S, patience_s)
        self._settle()
        spared = list(self._trial.members)
        first = self._leader() or spared[0]
        spared.remove(first)
        self._fault("kill", first)
        if self._failover_s and self._leader():
            self._fault("isolate", self._leader())
            self._fault("isolate", next(member for member in self._trial.members if member != self._leader()))
        while spared:
            member = self._leader() if self._leader() in spared else spared[0]
            spared.remove(member)
            self._fault("kill", member)

    def _leader(self) -> str:
        """Returns the member that appears to be the leader now, or "" if none does."""
        return self._trial.leaders()[-1]

    def _fault(self, action: Literal["kill", "isolate"], member: str) -> None:
        """Kills or isolates a member, waits for the cluster to react, undoes the fault, and waits again."""
        fault_type, shape = ("kill", "") if action == "kill" else ("partition", "isolate")
        fault = faults.FaultSpec(
            f"f{len(self._trial.steps)}", fault_type, 0.0, targets=target_lists.name_of(member), shape=shape
        )
        resolved, led = faults.resolve(fault, ClusterView(tuple(self._trial.members)), 0), member == self._leader()
        self._send(resolved.requests(self._cluster.addresses))
        self._trial.begin(step := TrialStep(action, member))
        if led:
            self._await_failover(step)
        if step.failover_s or action == "isolate":
            self._settle(at_least_s=0 if led else 2 * self._failover_s)
        self._read()
        self._trial.begin(TrialStep("restart" if action == "kill" else "heal", member))
        self._heard.discard(member)
        self._send(resolved.undo(self._cluster.addresses))
        if action == "kill":  # a slow server may log its first line long before it is up
            self._settle(at_least_s=self._slow_restart_s, awaited=member)
        else:
            self._settle()

    def _send(self, requests: dict[str, faults.Request]) -> None:
        """Sends the requests to their hosts. Raises HostError if any of them fails."""
        for answer in self._deployment.faults.send_all(requests, REQUEST_S).values():
            answer.expect()

    def _await_failover(self, step: TrialStep) -> None:
        """Reads the logs until a new leader appears or the wait times out. Stores the failover time in `step`."""
        began = time.monotonic()
        while time.monotonic() - began < max(self._patience_s, ELECTING_S if step.lines else 0):
            self._read()
            if self._leader():
                step.failover_s = time.monotonic() - began
                self._failover_s = max(self._failover_s, step.failover_s)
                return

    def _settle(self, at_least_s: float = 0.0, awaited: str = "") -> None:
        """Reads the logs until they go quiet, `at_least_s` has passed, and `awaited` has logged, or a timeout."""
        began = self._news_at = time.monotonic()
        while (now := time.monotonic()) - began < SETTLE_MAX_S + at_least_s:
            is_quiet = now - self._news_at > QUIET_S + self._failover_s and now - began > at_least_s
            if is_quiet and (not awaited or awaited in self._heard):
                return
            self._read()

    def _read(self) -> None:
        """Sleeps for PERIOD_S, feeds each member's new lines to the trial, and notes when any showed something new."""
        time.sleep(PERIOD_S)
        members = list(self._trial.members)
        for member, lines in zip(members, signals.thread_map(self._new_lines, members), strict=True):
            is_news = [self._trial.feed(member, line) for line in lines]
            if (any(is_news) and member != self._trial.steps[-1].away) or (lines and member not in self._heard):
                self._news_at = time.monotonic()
            if lines:
                self._heard.add(member)
