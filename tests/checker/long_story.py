"""The beginning and the end of a run of 100 s, around whatever a test puts between them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onethrone.checker.verdict import Verdict
from tests.checker.story import Story, cut

EVERYONE = ("n1", "n2", "n3")


def led(**run: Any) -> Story:
    story = Story(3, **run)
    story.elect("n3", epoch=1, at=0.5)
    story.create(1, at=1.0)
    story.phase("storm", at=1.5)
    return story


def judged(story: Story, folder: Path, epoch: int = 2) -> Verdict:
    """Ends the run well at 100 s: n3 leads this epoch, and n1 is cut off for a while."""
    story.epochs = dict.fromkeys(EVERYONE, (epoch, epoch))
    story.phase("majority", at=90)
    story.fault("last", "partition", cut("n1", "n2 n3"), begin=90.1, end=95.1)
    story.state("n1", at=90.4)
    story.phase("everyone", at=95)
    story.follow("n1", "n3", epoch, at=95.4)
    story.phase("end", at=99)
    values = sorted(op.value for op in story.ops if op.f == "create" and op.type == "ok")
    for host in EVERYONE:
        story.read_all(host, [[value, value] for value in values], at=99.1)
    story.end(at=100)
    return story.check(folder)


def answer(verdict: Verdict) -> str:
    """ "valid", or the code of the first violation, or else of the first reason."""
    return "valid" if verdict.valid is True else (verdict.violations or verdict.unknown)[0].code
