"""Follows the candidates' heartbeats, which show who is working as leader sooner than the history does."""

from __future__ import annotations

import shlex

from onethrone.harness.hosts.injector_client import Line
from onethrone.harness.runs.deployment import Deployment, log_period_s
from onethrone.plugins.leases.runs.monitor import LeaseMonitor
from onethrone.plugins.leases.systems.parts import heartbeat_of

HEARTBEATS = "heartbeats"
"""The name of the stream that shows that a candidate is still working as leader."""

_FLUSH = 'f="$1"/{path}; : > "$f"; for _ in $(seq 500); do test -e "$f" || exit 0; sleep 0.02; done; exit 1'


class LeaseDeployment(Deployment):
    """A `Deployment` of a lock service and its candidates."""

    @property
    def log_period_s(self) -> float:
        """The shortest period, because even a short overlap of two lease holders is a violation."""
        return log_period_s(detect_s=0)

    def stream_logs(self) -> None:
        super().stream_logs()
        for host, server in self.installation.servers.items():
            if heartbeat := heartbeat_of(server):
                self.injectors[host].tail(HEARTBEATS, f"{self.installation.directory}/{heartbeat.path}")

    def drain_host(self, host: str, deadline_s: float) -> None:
        """Makes a candidate flush the work reports that it has buffered, and then fetches the host's lines."""
        if heartbeat := heartbeat_of(self.installation.specs[host]):
            self.installation.folders[host].run(_FLUSH.format(path=shlex.quote(heartbeat.flush_path)))
        super().drain_host(host, deadline_s)

    def await_boot(self, host: str, log_tails: str) -> dict[str, tuple[int, int]]:
        offsets = super().await_boot(host, log_tails)
        if heartbeat := heartbeat_of(self.installation.servers[host]):
            self.installation.folders[host].run(f'rm -f "$1"/{shlex.quote(heartbeat.path)}')
            offsets[HEARTBEATS] = (0, 0)
        return offsets

    def on_lines(self, host: str, stream: str, lines: list[Line]) -> None:
        if stream == HEARTBEATS:
            LeaseMonitor.of(self.monitor).saw_work(host)
        else:
            super().on_lines(host, stream, lines)
