"""Help texts, listings, dry runs and error messages."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from syrupy.assertion import SnapshotAssertion

from onethrone.harness.cli.commands import onethrone
from tests.snapshots.transcript import (
    TESTS,
    Transcript,
    copy_examples,
    copy_history,
)

COMMANDS = [
    "", "run", "failover", "campaign", "system", "system init", "system check", "list", "check", "report", "serve",
    "import", "shrink", "bisect", "pack", "hosts", "hosts check", "hosts down", "hosts images",
    "hosts images build", "hosts images kubernetes", "hosts images list", "hosts images remove",
    "hosts list", "hosts shell", "hosts up", "heal",
    "completion", "simulate", "replay",
]  # fmt: skip

# NATS and pysyncobj are missing, because their dry runs download a release.
DRY_RUNS = {
    "own-server": "--hosts lab:5",
    "etcd": "--system etcd --hosts lab:3",
    "zookeeper": "--system zookeeper --hosts lab:5",
    "patroni": "--system patroni --hosts lab:4",
    "redis-sentinel": "--system redis-sentinel --hosts lab:3",
    "toml-system": "--system examples/seaweedfs.toml --hosts lab:3",
    "lease": "--system examples/leases/kazoo.toml",
    "schedule": "--hosts lab:5 --schedule examples/schedules/common-faults.toml",
    "membership": "--system etcd --hosts lab:5 --schedule examples/schedules/members-grow-and-shrink.toml",
}

BAD_FILES = {
    "empty.log": "",
    "prose.log": "This is not a server log.\n",
    "syntax.toml": "[[fault]\n",
    "unknown-key.toml": 'colour = "red"\n',
    "unknown-fault.toml": '[[fault]]\ntype = "kil"\nat_s = 1\n',
    "syntax.json": "{",
    "compose.yaml": "services: [\n",
}

ERRORS = {
    "unknown-command": "chek",
    "unknown-option": "run --sytem etcd",
    "unknown-system": "run --system etdc --hosts lab:3 --dry-run",
    "missing-system-file": "run --system missing.toml --hosts lab:3 --dry-run",
    "system-file-syntax": "run --system syntax.toml --hosts lab:3 --dry-run",
    "system-file-key": "run --system unknown-key.toml --hosts lab:3 --dry-run",
    "bad-host-count": "run --hosts lab:x --dry-run",
    "no-hosts": "run --hosts lab:0 --dry-run",
    "unknown-host-type": "run --hosts cloud:3 --dry-run",
    "bad-duration": "run --hosts lab:3 --time-limit soon --dry-run",
    "short-time-limit": "run --hosts lab:3 --time-limit 1 --dry-run",
    "bad-seed": "run --hosts lab:3 --seed -1 --dry-run",
    "unknown-fault-type": "run --hosts lab:3 --faults kil --dry-run",
    "unknown-scenario": "run --hosts lab:3 --scenario nope --dry-run",
    "unknown-setting": "run --system etcd --hosts lab:3 --set nope=1 --dry-run",
    "missing-schedule": "run --hosts lab:3 --schedule missing.toml --dry-run",
    "schedule-syntax": "run --hosts lab:3 --schedule syntax.toml --dry-run",
    "schedule-json": "run --hosts lab:3 --schedule syntax.json --dry-run",
    "schedule-fault": "run --hosts lab:3 --schedule unknown-fault.toml --dry-run",
    "store-without-candidate": "run --store etcd --dry-run",
    "unknown-store": "run --store nope --candidate ./app --dry-run",
    "check-missing-run": "check missing",
    "check-missing-run-json": "check missing --json",
    "check-not-a-history": "check prose.log",
    "check-missing-guarantee": "check run --guarantee missing.py:check",
    "report-format": "report run --to pdf",
    "report-group": "report run --group nope",
    "shrink-passed-run": "shrink run",
    "replay-without-journal": "replay run",
    "bisect-without-run": "bisect",
    "failover-resume": "failover --resume",
    "campaign-resume": "campaign --resume",
    "campaign-key": "campaign unknown-key.toml --dry-run",
    "import-missing-log": "import missing.log",
    "import-empty-log": "import empty.log",
    "import-unknown-format": "import prose.log",
    "import-zone": "import prose.log --zone Mars/Olympus",
    "simulate-bug": "simulate --bug half-qorum",
    "simulate-seeds": "simulate --seeds 9:1",
    "serve-missing-folder": "serve missing",
    "list-topic": "list things",
}


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.replace(" ", "-") or "onethrone")
def test_help(command: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    # click caches a command's help option. If another test ran the command without its parent, that one lacks `-h`.
    found = onethrone
    for name in command.split():
        found = found.get_command(click.Context(found), name)
        found._help_option = None
    transcript.run(*command.split(), "--help").expect(0)
    assert transcript.text() == snapshot


@pytest.mark.parametrize("topic", ["systems", "stores", "faults", "bugs", "guarantees", "workloads"])
def test_list(topic: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    transcript.run("list", topic).expect(0)
    transcript.run("list", topic, "--json").expect(0)
    assert transcript.text() == snapshot


@pytest.mark.parametrize("name", DRY_RUNS)
def test_dry_run(name: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    copy_examples()
    transcript.run("run", *DRY_RUNS[name].split(), "--seed", 7, "--dry-run").expect(0)
    assert transcript.text() == snapshot


def test_templates(transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    transcript.run("system", "init", "system.toml")
    transcript.add_file(Path("system.toml"))
    transcript.run("campaign", "--init", "campaign.toml")
    transcript.add_file(Path("campaign.toml"))
    assert transcript.text() == snapshot


@pytest.mark.parametrize("name", ERRORS)
def test_error(name: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    for file, content in BAD_FILES.items():
        Path(file).write_text(content, encoding="utf-8")
    copy_history(TESTS / "histories/good-run.jsonl")
    transcript.run(*ERRORS[name].split()).expect(254)
    assert transcript.text() == snapshot
