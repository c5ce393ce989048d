"""Measures each host's packet rate during the run."""

import threading
import time

from onethrone.errors import HostError
from onethrone.harness.runs.activity import Activity, ActivityContext
from onethrone_traffic.ops import TRAFFIC, Traffic
from onethrone_traffic.plan import TrafficPart

SAMPLE_INTERVAL_S = 1
SENT_PACKETS_COLUMN = 9


def packets_sent(net_dev: str) -> int:
    """Sums the packets that each interface in /proc/net/dev has sent, apart from the loopback."""
    interfaces = (line.strip().split(":") for line in net_dev.splitlines() if ":" in line)
    return sum(int(counters.split()[SENT_PACKETS_COLUMN]) for name, counters in interfaces if name != "lo")


class MeasureTraffic(Activity):
    def start(self, context: ActivityContext) -> None:
        self.context = context
        self.resume()

    def resume(self) -> None:
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.measure, daemon=True)
        self.thread.start()

    def stop(self) -> None:
        self.stopping.set()

    def finish(self, context: ActivityContext, *, is_complete: bool) -> None:
        self.thread.join(timeout=30 if is_complete else 0)

    def measure(self) -> None:
        settings = (self.plan.parts.get(TrafficPart) or TrafficPart()).traffic
        previous: dict[str, tuple[float, int]] = {}
        while not self.stopping.wait(SAMPLE_INTERVAL_S):
            for host in self.context.servers:
                asked_at = time.monotonic()
                try:
                    sent = packets_sent(self.context.run(host, ["cat", "/proc/net/dev"], timeout_s=5))
                except HostError:
                    continue  # a fault can make a host unreachable
                if host in previous:
                    # The interval includes both commands, so a slow reply cannot inflate the rate.
                    since, sent_before = previous[host]
                    rate = (sent - sent_before) / (time.monotonic() - since)
                    self.context.record(TRAFFIC.f, Traffic(host, rate, settings.limit))
                previous[host] = (asked_at, sent)
