"""The file that is proposed for somebody's own Raft reads its log rightly, in each wording."""

from __future__ import annotations

import random
import tomllib
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems.interface import Node
from onethrone.plugins.compose import document, proposal
from onethrone.plugins.compose.proposal import LogTrial, TrialStep
from onethrone.plugins.compose.wording import LineInterpreter
from onethrone.plugins.images.containers import Container, Service
from onethrone.plugins.system_files import schema
from tests.toys.own_raft import WORDINGS, Raft

NAMES = ["peer1", "peer2", "peer3"]


def new_trial() -> LogTrial:
    members = {name: Service(name=name, container=Container(image="raft")) for name in NAMES}
    return LogTrial(members, {name: Node(name, sid, f"10.42.0.{sid}") for sid, name in enumerate(NAMES, 1)})


class Simulation:
    """The steps of a trial in virtual time.  `leaders` has who really led after each."""

    def __init__(self, wording: str, seed: int) -> None:
        self.trial, self.wording, self.rng, self.now = new_trial(), wording, random.Random(seed), 0.0
        self.servers = {name: self.start(name, {"term": 0, "vote": ""}) for name in NAMES}
        self.leaders = [self.run(self.trial.steps[0])]
        self.fault("kill", "restart", self.leaders[-1])
        self.fault("isolate", "heal", self.leaders[-1])
        self.fault("isolate", "heal", next(name for name in NAMES if name != self.leaders[-1]))
        for name in NAMES:
            self.fault("kill", "restart", name)

    def start(self, name: str, disk: dict[str, Any]) -> Raft:
        return Raft(self.wording, name, NAMES, disk, partial(self.log, name), self.rng)

    def log(self, name: str, line: str) -> None:
        self.trial.feed(name, line)

    def fault(self, action: Any, undo: Any, name: str) -> None:
        for step in (
            TrialStep(action, name, failover_s=2.5 if name == self.leaders[-1] else None),
            TrialStep(undo, name),
        ):
            self.trial.begin(step)
            if step.action == "restart":
                self.servers[name] = self.start(name, self.servers[name].disk)
            self.leaders.append(self.run(step))

    def run(self, step: TrialStep) -> str:
        for _ in range(64):
            self.now += 0.125
            for name, server in self.servers.items():
                if (step.action, step.member) != ("kill", name):
                    server.tick(self.now)
                while server.outbox:
                    peer, message = server.outbox.pop()
                    if step.away not in (name, peer):
                        self.servers[peer].receive(message)
        return next(name for name, one in self.servers.items() if one.role == "Leader" and name != step.away)


CAPTURES_LEADER = {"plain", "numbers", "logfmt", "json", "arrows", "announced", "events"}


@pytest.mark.slow
@pytest.mark.parametrize("wording", WORDINGS)
def test_the_patterns_of_one_trial_read_another(wording: str, tmp_path: Path) -> None:
    first, second = Simulation(wording, 1), Simulation(wording, 2)
    assert first.trial.leaders() == first.leaders
    identity, patterns, _ = first.trial.patterns()
    assert second.trial.mistakes(identity, patterns, second.leaders) == 0, patterns

    text, findings = proposal.system_file(first.trial, {"compose": "compose.yaml"})
    (tmp_path / "raft.toml").write_text(text)
    guarantees = schema.read(tmp_path / "raft.toml").guarantees
    assert guarantees == {"convergence": "15s"} | ({} if wording == "terse" else {"unique-leader": "always"})
    assert ("(?P<leader>" in text, findings) == (wording in CAPTURES_LEADER, ["The slowest failover took 2.5 s."]), text
    assert ("follows = " in text) == (wording in {*CAPTURES_LEADER, "labels"}), "a silent follower would be blamed"
    assert text.count("\n    # peer") >= len(patterns), "a pattern comes without its lines"


@pytest.mark.parametrize(
    ("line", "key", "epoch"),
    [
        ("last log term 2, elected as leader at term 9", "leads", 9),
        ("old_state=leader new_state=follower term=4", "follows", 4),
        ("I am not the leader, redirecting", None, None),
        ("failed to become leader in term 3", None, None),
        ("forwarding the request to leader peer2", None, None),
        ("sending entries to follower peer2", None, None),
        ("starting election timer", None, None),
        ('{"is_leader": false}', None, None),
    ],
)
def test_words_that_mislead(line: str, key: str | None, epoch: int | None) -> None:
    reading = LineInterpreter(NAMES).read(line)
    assert (reading and reading.key, reading and reading.epoch) == (key, epoch)


def test_a_leader_that_nobody_replaces_is_named_and_no_file_is_overwritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    trial, mine = new_trial(), Path("mine.toml")
    for name in NAMES:
        trial.feed(name, "became leader, term 1" if name == "peer1" else "follows leader peer1, term 1")
    trial.begin(TrialStep("kill", "peer1"))
    for path in (mine, Path("mine-proposed.toml")):
        path.write_text('compose = "compose.yaml"\ntitle = "Mine"\n')
    with pytest.raises(
        UsageError, match=r"(?s)leader peer1 was killed, no other.*--system mine-proposed-2.toml --set A=1"
    ):
        document.propose(trial, mine, [7000], {"A": "1"})
    assert Path("mine-proposed.toml").read_text() == mine.read_text()
    written = tomllib.loads(Path("mine-proposed-2.toml").read_text())
    assert (written["title"], written["members"], written["guarantees"]["convergence"]) == ("Mine", NAMES, "30s")
