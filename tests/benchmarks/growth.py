"""Records what a long command holds on to, once a minute, so that a leak shows as a column that keeps growing.

    python -m tests.benchmarks.growth growth.csv results -- onethrone campaign night.toml

The samples are appended to the CSV file, so a resumed campaign continues the same table. The last sample is taken after
the command has ended, and shows what it left behind. Ctrl-C and SIGTERM are passed on to the command as Ctrl-C.
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PERIOD_S = 60
BYTES_PER_MB = 1e6


def controller_sample(pid: int) -> dict[str, float]:
    """Returns the memory, threads and open files of one process. All are 0 once the process has ended."""
    try:
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return {
            "memory_mb": round(int(status["VmRSS"].split()[0]) * 1024 / BYTES_PER_MB),
            "threads": int(status["Threads"]),
            "open_files": len(os.listdir(f"/proc/{pid}/fd")),
        }
    except (OSError, KeyError):
        return {"memory_mb": 0, "threads": 0, "open_files": 0}


def machine_sample(results: Path) -> dict[str, float]:
    """Returns the machine's processes, mounts, namespaces and load, and the size of the results."""
    processes = [path for path in Path("/proc").iterdir() if path.name.isdigit()]
    networks = set()
    for process in processes:
        with contextlib.suppress(OSError):  # the process has ended in the meantime
            networks.add(os.readlink(process / "ns/net"))
    return {
        "processes": len(processes),
        "network_namespaces": len(networks),
        "mounts": len(Path("/proc/self/mounts").read_text().splitlines()),
        "temporary_files": len(os.listdir(tempfile.gettempdir())),
        "results_mb": _size_mb(results),
        "load": round(os.getloadavg()[0], 1),
    }


def _size_mb(folder: Path) -> int:
    # du fails if a file vanishes while it counts, but still prints the total.
    words = subprocess.run(["du", "-sb", folder], capture_output=True, text=True, check=False).stdout.split()
    return round(int(words[0]) / BYTES_PER_MB) if words else 0


def _append_sample(table: Path, pid: int, results: Path) -> None:
    row = {"time": round(time.time()), "pid": pid, **controller_sample(pid), **machine_sample(results)}
    with table.open("a", newline="") as file:
        writer = csv.DictWriter(file, list(row))
        if file.tell() == 0:
            writer.writeheader()
        writer.writerow(row)


def main() -> int:
    """Runs the command, and returns its exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("table", type=Path)
    parser.add_argument("results", type=Path)
    parser.add_argument("command", nargs="+")
    arguments = parser.parse_args()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: command.send_signal(signal.SIGINT))
    # In its own session, the command gets each Ctrl-C once. A second one would abort its cleanup.
    command = subprocess.Popen(arguments.command, start_new_session=True)
    while command.returncode is None:
        _append_sample(arguments.table, command.pid, arguments.results)
        with contextlib.suppress(subprocess.TimeoutExpired):
            command.wait(PERIOD_S)
    _append_sample(arguments.table, command.pid, arguments.results)
    return command.returncode


if __name__ == "__main__":
    sys.exit(main())
