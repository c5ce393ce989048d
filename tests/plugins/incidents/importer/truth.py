"""Imports the logs of a real run of ZooKeeper or etcd, and compares the result with that run's history."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from onethrone.checker.history import read
from onethrone.plugins.incidents.importer.run import ImportOptions, import_logs

SHIFTS_S = (0.0, 0.3, 5.0, 8 * 3600.0)
"""How far the clock of n2 is ahead."""
HOSTS = ("n1", "n2", "n3")

_TIME = re.compile(r"(\d{4}-\d\d-\d\d)([ T])(\d\d:\d\d:\d\d)([,.])(\d{3})")
_VERBOSE = re.compile(r' - (?:TRACE|DEBUG) |"level":"debug"')
_CLAIM = re.compile(r"Have quorum of supporters| became leader at term")
_ID = re.compile(r"(?<=myid[:=])\d+|(?<=\"msg\":\")[0-9a-f]+(?= became)")


def assert_same_leaders(run: Path, shift_s: float, folder: Path) -> None:
    """At level INFO, ZooKeeper logs a leader's epoch only once a quorum has synchronized with it.

    A leader that was elected while the run stopped its servers may be in the logs alone.
    """
    logs = _default_level(run)
    logs["n2"] = [_shifted(line, shift_s) for line in logs["n2"]]
    imported, valid = _import(logs, folder)
    assert valid == "unknown"
    synchronized, true, last_epoch = _leaders(run, ("broadcast", None)), _leaders(run), max(_leaders(run))[0]
    assert synchronized
    assert synchronized <= {leader for leader in _leaders(imported) if leader[0] <= last_epoch} <= true
    assert sorted(next(iter(read(imported))).value["ensemble"]) == list(HOSTS)


def assert_forgery_is_found(run: Path, folder: Path) -> None:
    """Another server gets a copy of the first leader's claim, under its own id."""
    logs = _default_level(run)
    leader = min(_leaders(run))[1]
    claim = next(line for line in logs[leader] if _CLAIM.search(line))
    lines = min(
        (logs[host] for host in HOSTS if host != leader), key=lambda lines: next(filter(None, map(_time, lines)))
    )
    own_id = next(match[0] for line in lines if (match := _ID.search(line)))
    position = next((index for index, line in enumerate(lines) if _time(line) > _time(claim)), len(lines))
    lines.insert(position, _ID.sub(own_id, claim))
    assert _import(logs, folder)[1] is False


def _default_level(run: Path) -> dict[str, list[str]]:
    texts = {host: (run / host / "server.log").read_text(errors="replace") for host in HOSTS}
    return {host: [line for line in text.splitlines() if not _VERBOSE.search(line)] for host, text in texts.items()}


def _time(line: str) -> str:
    match = _TIME.search(line)
    return match[0] if match else ""


def _shifted(line: str, shift_s: float) -> str:
    def shift(match: re.Match[str]) -> str:
        time = datetime.fromisoformat(f"{match[1]} {match[3]}.{match[5]}") + timedelta(seconds=shift_s)
        return time.isoformat(match[2], "milliseconds").replace(".", match[4])

    return _TIME.sub(shift, line)


def _import(logs: dict[str, list[str]], folder: Path) -> tuple[Path, Any]:
    for host, lines in logs.items():
        (folder / f"{host}.log").write_text("".join(f"{line}\n" for line in lines))
    paths = [f"{host}={folder / host}.log" for host in logs]
    imported, verdict = import_logs(paths, ImportOptions(results=folder / "results"))
    return imported.path, verdict.valid


def _leaders(
    run: Path, phases: tuple[str | None, ...] = ("synchronization", "broadcast", None)
) -> set[tuple[int, Any]]:
    states = (op for op in read(run) if op.f == "state" and op.value["established"] and op.value["phase"] in phases)
    return {(op.value["epoch"], op.process) for op in states}
