"""Histories that earlier checkers got wrong, each with its right answer.  For a malformed one, that is a refusal."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, NamedTuple

from tests.checker.history_builder import SETTINGS, good
from tests.checker.referee.answers import FAILED, INCONCLUSIVE, PASSED

HERE = Path(__file__).parent


class WrongVerdict(NamedTuple):
    """A history, the guarantee that got a wrong verdict, its right verdict, and all guarantees that the history
    violates.
    """

    name: str
    guarantee: str
    right: str
    violated: tuple[str, ...] = ()

    @property
    def path(self) -> Path:
        return HERE / "wrong_verdicts" / f"mini-{self.name}.jsonl"


WRONG_VERDICTS = {
    "A1": WrongVerdict("bad-clock", "stepping-down", FAILED, ("convergence", "stepping-down")),
    "A2": WrongVerdict("second-epoch", "evidence", FAILED, ("evidence",)),
    "B1": WrongVerdict("kill-info", "convergence", INCONCLUSIVE),
    "B2": WrongVerdict("other-op", "stepping-down", INCONCLUSIVE),
    "B3": WrongVerdict("unlucky-order", "convergence", INCONCLUSIVE),
    "B4": WrongVerdict("ended-early", "stepping-down", INCONCLUSIVE),
    "B5": WrongVerdict("cut-evidence", "evidence", INCONCLUSIVE),
    "B6": WrongVerdict("unlisted", "stepping-down", INCONCLUSIVE),
    "B7": WrongVerdict("elected", "leader-history", PASSED),
    "B10": WrongVerdict("out-of-order", "epochs", INCONCLUSIVE),
}
"""A: a violation was missed.  B: a false violation was reported."""


class Malformed(NamedTuple):
    """A change to a good history, and what its refusal has to name."""

    named: str
    run: dict[str, Any] | None = None
    """Fields of the op `run`."""
    op: dict[str, Any] | None = None
    """Fields of one more op.  By default, n1 reports that it is LOOKING."""
    after_end: bool = False

    def write(self, path: Path) -> Path:
        ops = [json.loads(line) for line in good().write(path).read_text().splitlines()]
        ops[0]["value"] |= self.run or {}
        if self.op is not None:
            looking = {**ops[-1], "process": "n1", "f": "state", "value": {"role": "LOOKING"}}
            ops.insert(len(ops) if self.after_end else -1, looking | self.op)
        path.write_text("".join(json.dumps(op | {"index": index}) + "\n" for index, op in enumerate(ops)))
        return path


def _votes(*votes: object) -> dict[str, Any]:
    return {"value": {"role": "LEADING", "epoch": 3, "established": True, "evidence": {"votes": votes}}}


def _weights(*weights: int) -> dict[str, Any]:
    return {"quorum": {"kind": "hierarchical", "groups": {"a": [1, 2, 3]}, "weights": dict(enumerate(weights, 1))}}


_CREATE = {"process": 3, "type": "invoke", "f": "create", "server": "n1"}
_KILL = {"process": "nemesis", "type": "invoke", "f": "kill"}
_HOSTS = {host: {"sid": sid} for sid, host in enumerate(("n1", "n2", "n3", "controller"), 1)}
MALFORMED = {
    "nemesis op without fault": Malformed("`fault`", op=_KILL | {"value": {"step": "start"}}),
    "vote of --1": Malformed("evidence.votes", op=_votes("--1")),
    "vote of true": Malformed("evidence.votes", op=_votes(True)),
    "time of -2^70": Malformed("$.time", op={"time": -(1 << 70)}),
    "deadline of 1e300": Malformed("convergence_s", {"bounds": {"convergence_s": 1e300}}),
    "negative deadline": Malformed("convergence_s", {"bounds": {"convergence_s": -1}}),
    "negative interval": Malformed("interval_ms", {"settings": SETTINGS | {"max_notification_interval_ms": -1}}),
    "negative error": Malformed("time_error", op={"time_error": -1}),
    "negative weight": Malformed("weight", _weights(-1, 2, 2)),
    "negative epoch": Malformed("$.epoch", op={"value": {"role": "FOLLOWING", "epoch": -1}}),
    "all weights 0": Malformed("weight", _weights(0, 0, 0)),
    "unknown guarantee": Malformed("unjudged", {"unjudged": ["typo"]}),
    "host called controller": Malformed("controller", {"ensemble": _HOSTS}),
    "unknown server": Malformed('"server"', op=_CREATE | {"value": 9, "server": "n9"}),
    "op after end": Malformed('after "end"', op={}, after_end=True),
    "value created twice": Malformed("'create' of 1", op=_CREATE | {"value": 1}),
}
