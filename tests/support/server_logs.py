"""Logs for the servers of a history, in the layout of log4j, and in a time zone where midnight falls into the run."""

from __future__ import annotations

import random
from datetime import datetime, timedelta
from pathlib import Path

from tests.support.report_histories import ReportHistoryBuilder

START = datetime(2031, 3, 4, 23, 59, 50)


def log_line(time_ns: int, text: str, level: str = "INFO") -> str:
    """A line that a server with a true clock wrote at this time of the run."""
    stamp = (START + timedelta(microseconds=time_ns // 1000)).isoformat(" ", "milliseconds").replace(".", ",")
    return f"{stamp} [myid:1] - {level:5} [QuorumPeer[myid=1]:QuorumPeer] - {text}\n"


def write_logs(builder: ReportHistoryBuilder, folder: Path, routine_lines: int = 0) -> None:
    """Each server logs the reason of each of its states.  Together they log `routine_lines` more, at random times."""
    rng, ops = random.Random(1), builder.sorted()
    for host in builder.servers:
        states = [op for op in ops if (op["process"], op["f"]) == (host, "state")]
        lines = [(op["time"], op["value"]["reason"], "INFO") for op in states]
        for _ in range(routine_lines // len(builder.servers)):
            text = f"Processing request {rng.getrandbits(32):08x} of session 0x{rng.getrandbits(60):x}"
            lines.append((rng.randrange(ops[-1]["time"]), text, "WARN" if rng.random() < 0.05 else "DEBUG"))
        (folder / host).mkdir(exist_ok=True)
        (folder / host / "server.log").write_text("".join(log_line(*line) for line in sorted(lines)))
