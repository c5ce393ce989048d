"""What the checkers would call a violation, an exploration finds; and it accuses no server that is only different."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from onethrone.harness import HarnessError
from onethrone.harness.explore.counterexample import PathRunner
from onethrone.harness.explore.search import Exploration
from onethrone.harness.explore.state_space import ExplorationBounds, StateSpace
from onethrone.node.config import Config
from onethrone.node.protocol.events import Durable, Send
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import COMMIT, QuorumPacket, Txn

TWO = ExplorationBounds(servers=2, epochs=2)


def broken(core: type[Server], bounds: ExplorationBounds = TWO) -> list[str]:
    """The promises that an exploration of the default order finds broken."""
    space = StateSpace(bounds, core)
    with contextlib.closing(Exploration(space)) as search:
        search.run(lambda transition: PathRunner(space, None).run_path(transition).valid is False, lambda: True, 0)
        return (
            [] if search.counterexample is None else [*PathRunner(space, None).run_path(search.counterexample).broken]
        )


class QuitsForGoodAtItsFirstTick(Server):
    def check_quorum(self, leading: LeaderState) -> None:
        self.stop_leading("it has had enough")

    def start_role(self) -> None:
        if not self.accepted_epoch:
            super().start_role()


class ForgetsItsEpochAtItsFirstTick(Server):
    def check_quorum(self, leading: LeaderState) -> None:
        self.store_accepted_epoch(0)
        self.report("it forgot")


class ShowsNoNewleaderAcks(Server):
    def report(self, reason: str, evidence: dict[str, Any] | None = None) -> None:
        super().report(reason, {kind: shown for kind, shown in (evidence or {}).items() if kind != "newleader_acks"})


class FollowsInAnotherEpoch(Server):
    def reported_epoch(self) -> tuple[int | None, bool]:
        epoch, established = super().reported_epoch()
        return epoch - 1 if self.learning and epoch else epoch, established


@pytest.mark.parametrize(
    ("core", "promise"),
    [
        (QuitsForGoodAtItsFirstTick, "convergence"),
        (ForgetsItsEpochAtItsFirstTick, "epochs"),
        (ShowsNoNewleaderAcks, "evidence"),
        (FollowsInAnotherEpoch, "convergence"),
    ],
)
def test_an_ensemble_that_agrees_on_a_leader_can_still_break_a_promise(core: type[Server], promise: str) -> None:
    assert broken(core) == [promise]


class RaisesInALateRound(Server):
    def start_role(self) -> None:
        if self.round >= 6:
            raise KeyError("too late")
        if self.accepted_epoch:
            self.look_for_leader("once more")
        else:
            super().start_role()


def test_a_core_that_raises_beyond_the_bounds_does_not_end_the_wait_for_a_leader() -> None:
    with pytest.raises(HarnessError, match="too late"):
        broken(RaisesInALateRound, ExplorationBounds(servers=2, crashes=1))


class CommitsWithTheNextPing(Server):
    def __init__(self, config: Config, durable: Durable) -> None:
        super().__init__(config, durable)
        self.unsent = 0

    def commit_txn(self, leading: LeaderState, txn: Txn) -> None:
        super().commit_txn(leading, txn)
        commit, self.unsent = QuorumPacket(COMMIT, txn.zxid, None), txn.zxid
        self.out = [effect for effect in self.out if not (isinstance(effect, Send) and effect.message == commit)]

    def on_leader_timer(self) -> None:
        for conn, handler in self.leading.handlers.items() if self.leading and self.unsent else ():
            if handler.up_to_date:
                self.send(conn, COMMIT, self.unsent)
        self.unsent = 0
        super().on_leader_timer()


@pytest.mark.slow
def test_a_write_whose_commit_is_still_to_come_is_not_lost() -> None:
    assert broken(CommitsWithTheNextPing, TWO._replace(writes=1)) == []


@pytest.mark.slow
def test_nothing_is_read_before_a_tick_has_passed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("onethrone.harness.explore.counterexample.STEPS_MAX", 1)
    assert broken(CommitsWithTheNextPing, TWO._replace(writes=1)) == []
