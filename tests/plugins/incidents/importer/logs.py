"""Small logs for the importer's tests, written in a line for each event, and what an import makes of them.

    etcd("a", "0 starts; 1 follows c 7; 60 leads 8")        zookeeper(2, "0 starts; 1 leads 1; 60 follows 3")

The first number is in seconds after 2031-03-04 10:00:00.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import Op, read
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.results import folder as folders
from onethrone.harness.systems import registry
from onethrone.plugins.incidents.imported import Imported
from onethrone.plugins.incidents.importer.dates import Calendar
from onethrone.plugins.incidents.importer.run import ImportOptions, write_history
from onethrone.plugins.incidents.importer.sources import open_sources
from tests.checker.referee.trial import referee_answers

START = datetime(2031, 3, 4, 10, tzinfo=UTC)


def _events(script: str, ahead_s: float) -> list[tuple[datetime, str, list[str]]]:
    events = (event.split() for event in script.split(";"))
    return [(START + timedelta(seconds=float(at) + ahead_s), verb, rest) for at, verb, *rest in events]


def etcd(name: str, script: str, ahead_s: float = 0, cluster: str = "") -> str:
    """The log of the member whose id is `name`, a hex digit, 16 times."""
    own, lines = name * 16, []
    for at, verb, rest in _events(script, ahead_s):
        peer, term = rest[0] * 16 if len(rest) > 1 else "", rest[-1] if rest else "0"
        fields = {"local-member-id": own} | ({"cluster-id": cluster} if cluster else {})
        messages = {
            "starts": ["starting an etcd server", "restarting local member", f"{own} became follower at term {term}"],
            "follows": [
                f"{own} became follower at term {term}",
                f"raft.node: {own} elected leader {peer} at term {term}",
            ],
            "leads": [f"{own} became candidate at term {term}", f"{own} became leader at term {term}"],
            "votes": [
                f"{own} became follower at term {term}",
                f"{own} [logterm: 1, index: 1, vote: 0] cast MsgVote for {peer} [logterm: 1, index: 1] at term {term}",
            ],
            "stops": ["received signal; shutting down"],
            "idles": ["finished scheduled compaction"],
        }
        head = {"level": "info", "ts": f"{at:%Y-%m-%dT%H:%M:%S.%f}Z", "caller": "etcdserver/server.go:1"}
        lines += [json.dumps(head | {"msg": message} | fields) for message in messages[verb]]
    return "\n".join(lines) + "\n"


def zookeeper(sid: int, script: str, ahead_s: float = 0, names_writer: bool = True) -> str:
    """The log of a server of ZooKeeper, whose followers log no epoch.  "leads 3 1" has server 1's acknowledgement."""
    lines = []
    for at, verb, rest in _events(script, ahead_s):
        first = rest[0] if rest else ""
        vote = (
            f"n.state:LOOKING, n.leader:{first}, n.round:0x1, n.peerEpoch:0x0, n.zxid:0x0, message format version:0x2"
        )
        sids = ", ".join([str(sid), *rest[1:]])
        messages = {
            "starts": [f"Starting quorum peer, myid={sid}", "LOOKING"],
            "follows": [
                "LOOKING",
                *(f"Notification: my state:LOOKING; n.sid:{voter}, {vote}" for voter in (first, sid)),
                "FOLLOWING",
                "Peer state changed: following - broadcast",
            ],
            "leads": [
                "LOOKING",
                "LEADING",
                f"Have quorum of supporters, sids: [[{sids}]]; starting up and setting last processed zxid: "
                f"0x{first}00000000",
            ],
        }
        source = f"[myid:{sid}] - INFO  [main:QuorumPeer@1] -" if names_writer else "INFO org.apache.zookeeper.Quorum:"
        lines += [f"{at:%Y-%m-%d %H:%M:%S},{at.microsecond // 1000:03} {source} {text}" for text in messages[verb]]
    return "\n".join(lines) + "\n"


@dataclass
class Import:
    folder: Path
    ops: list[Op]
    imported: Imported
    verdict: Verdict

    @property
    def leaders(self) -> list[tuple[Any, int | None]]:
        """Each host and epoch in which a server said that it leads, in order."""
        states = (op for op in self.ops if op.f == "state" and op.value["established"])
        return list(dict.fromkeys((op.process, op.value["epoch"]) for op in states))

    @property
    def codes(self) -> list[str]:
        return [reason.code for reason in self.verdict.inconclusive]

    def wall_time(self, time: int) -> str:
        moment = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=(self.imported.started_at_ns + time) // 1000)
        return f"{moment:%Y-%m-%d %H:%M:%S.%f}"[:-3]


def import_paths(tmp_path: Path, *arguments: str | Path, **keywords: Any) -> Import:
    """An import without its report.  The referee has to agree with its verdict."""
    options, folder = ImportOptions(**keywords), folders.create(tmp_path / "results", "incident")
    formats = registry.log_formats() if options.system is None else [registry.log_format(options.system)]
    with open_sources([str(argument) for argument in arguments]) as sources:
        write_history(folder, sources, formats, Calendar(options.zone, options.year), options)
    ops, verdict = list(read(folder.path)), check(folder.path)
    assert {False: "failed", "unknown": "inconclusive"}[verdict.valid] in referee_answers(folder.history)["verdict"]
    assert "events-missing" not in [reason.code for reason in verdict.inconclusive]
    return Import(folder.path, ops, msgspec.convert(ops[0].value["imported"], Imported), verdict)


def import_texts(tmp_path: Path, texts: Mapping[str, str], **keywords: Any) -> Import:
    """Imports each text as a file NAME.log."""
    for name, text in texts.items():
        (tmp_path / f"{name}.log").write_text(text)
    return import_paths(tmp_path, *(tmp_path / f"{name}.log" for name in texts), **keywords)
