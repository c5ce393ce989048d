"""Imported histories, written in a line for each op.

    "0 a leads 7"        "1.5 b follows a 7"     "9 b looks"    "9 b campaigns 8"    "9 b elected"
    "9 a starts"         "9 a stops"             "9 a deposed"  "9 b peer-closed a"  "9 a stall 4.5"

The first number is in seconds after 2031-03-04 10:00:00.  A word `@orders` names a group.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

STARTED_AT_NS = 1_930_384_800 * 10**9


def _op(host: str, verb: str, arguments: list[str], hosts: str) -> tuple[str, dict[str, Any]]:
    numbers = [float(word) for word in arguments if word[0].isdigit()]
    peer = next((word for word in arguments if word in hosts), None)
    epoch = int(numbers[0]) if numbers else None
    group = next(({"group": word[1:]} for word in arguments if word[0] == "@"), {})
    states: dict[str, dict[str, Any]] = {
        "leads": {"role": "LEADING", "epoch": epoch, "established": True},
        "elected": {"role": "LEADING", "phase": "discovery", "established": False},
        "follows": {"role": "FOLLOWING", "epoch": epoch, "leader": hosts.find(peer or "?") + 1},
        "looks": {"role": "LOOKING"},
        "campaigns": {"role": "LOOKING", "candidate_epoch": epoch},
        "deposed": {"role": "LOOKING", "deposed_by": {"epoch": 99}},
    }
    if verb in states:
        return "state", states[verb] | group | {"sid": hosts.index(host) + 1, "reason": f"{host} says that it {verb}"}
    if verb in ("starts", "stops"):
        return {"starts": "started", "stops": "stopped"}[verb], {}
    return "symptom", {
        "kind": verb,
        "peer": peer,
        "duration_s": numbers[0] if numbers else None,
        "line": f"<b>{verb}",
    } | group


def imported(folder: Path, script: str, hosts: str = "abc", clocks: Any = None, zone: str = "", **run: Any) -> Path:
    """Writes the history into `folder`.  Lines end with ";".  The logs end a second after the last."""
    lines = [line.split() for line in script.split(";") if line.strip()]
    end, logged = round((float(lines[-1][0]) + 1) * 1e9), sorted({line[1] for line in lines})
    groups = {word[1:]: list(hosts) for line in lines for word in line if word[0] == "@"}
    record = {
        "system": "thing",
        "started_at_ns": STARTED_AT_NS,
        "zone": zone,
        "files": [{"path": "all.log", "system": "thing", "servers": logged, "lines": 9, "understood": 7}],
        "servers": {host: {"since": 0, "until": end} for host in logged},
        "reference": logged[0],
        "clocks": {host: {"min_ns": 0, "max_ns": 0} for host in logged} | (clocks or {}),
    }
    ensemble = {host: {"sid": sid, "logged": host in logged} for sid, host in enumerate(hosts, 1)}
    head = {"system": "thing", "ensemble": ensemble, "settings": {}, "faults_known": False, "imported": record}
    ops = [(0, "controller", "run", head | ({"groups": groups} if groups else {}) | run)]
    ops += [(round(float(at) * 1e9), host, *_op(host, verb, rest, hosts)) for at, host, verb, *rest in lines]
    ops.append((end, "controller", "end", {"complete": True}))
    folder.mkdir(exist_ok=True)
    with (folder / "history.jsonl").open("w", encoding="utf-8") as file:
        for index, (time, process, f, value) in enumerate(ops):
            error = {"time_error": 50_000_000} if process in (clocks or {}) else {}
            op = {"index": index, "time": time, "process": process, "type": "info", "f": f, "value": value}
            file.write(json.dumps(op | error) + "\n")
    return folder
