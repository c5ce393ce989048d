"""Mutated logs for `onethrone import`: real lines of every system, in any envelope, encoding and compression."""

from __future__ import annotations

import bz2
import gzip
import json
import lzma
from collections.abc import Callable
from functools import cache

from tests.fuzz.box import Box
from tests.fuzz.mutations import by_bytes
from tests.fuzz.targets import Target, onethrone
from tests.support.paths import ROOT

LINES_MAX = 80

_ENVELOPES: list[Callable[[str], str]] = [
    "Dec 31 23:59:59 n1 server[7]: {}".format,
    "[ 843.052611] n1 server[7]: {}".format,
    "2031-03-04T10:00:00.000000001Z stdout F {}".format,
    "2031-03-04T10:00:00Z stdout P {0:.9}\n2031-03-04T10:00:00Z stdout F {0}".format,
    "\x1b[36mdb-1  |\x1b[0m {}".format,
    lambda line: f"[pod/db-{len(line) % 3}/db] {line}",
    lambda line: json.dumps({"log": line + "\n", "stream": "stderr", "time": "2031-03-04T10:00:00Z"}),
    lambda line: json.dumps({"MESSAGE": line, "_HOSTNAME": "n1", "__REALTIME_TIMESTAMP": "1930384800000000"}, indent=1),
]
_PACKINGS: list[Callable[[bytes], bytes]] = [
    gzip.compress,
    bz2.compress,
    lambda data: lzma.compress(data, preset=0),
    lambda data: data.decode(errors="replace").encode("utf-16"),
    lambda data: b"\r\n".join(data.splitlines()[::-1]),
]
_OPTIONS: dict[str, list[str] | None] = {
    "--system": ["zookeeper", "etcd", "nats", "consul"],
    "--zone": ["Asia/Tokyo", "+09:00"],
    "--year": ["2031"],
    "--since": ["2031-03-04 10:20", "10:20"],
    "--until": ["2031-03-04T10:20:01Z"],
    "--json": None,
}


@cache
def _logs() -> list[list[str]]:
    paths = sorted((ROOT / "tests/plugins").rglob("*.log"))
    return [path.read_text(errors="replace").splitlines() for path in paths]


def _log(box: Box, lines: list[str]) -> bytes:
    rng = box.rng
    start = rng.randrange(max(1, len(lines) - LINES_MAX // 2))
    lines = lines[start : start + LINES_MAX]
    if rng.randrange(3) == 0:
        lines = list(map(rng.choice(_ENVELOPES), lines))
    data = "".join(f"{line}\n" for line in lines).encode()
    for _ in range(rng.choice((1, 1, 4))):
        data = box.changed(data, "jsonl" if data.startswith(b'{"') else "text")
    if rng.randrange(4) == 0:
        data = rng.choice(_PACKINGS)(data)
        return by_bytes(rng, data) if rng.randrange(2) else data
    return data


def _import(box: Box) -> list[str]:
    rng, logs = box.rng, _logs()
    first = rng.randrange(len(logs))
    arguments = []
    for name in rng.sample(["a.log", "a.log.1", "b.log", "n1/server.log"], rng.choice((1, 1, 2, 3))):
        path = box.write(f"logs/{name}", _log(box, logs[first - rng.choice((0, 0, 1))]))
        arguments.append(path if rng.randrange(8) else f"x{box.word()}={path}")
    return ["import", *(arguments if rng.randrange(4) else ["logs"]), *box.options(_OPTIONS, rng.randrange(3))]


TARGETS = {"import": Target(10, _import, onethrone)}
