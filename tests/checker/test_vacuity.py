"""A run gets no credit for changes that were refused, or for faults that met nothing."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.vacuity import MEMBER_KINDS
from onethrone.harness.common.timeline import Timeline
from onethrone.nemesis.faults import KINDS
from tests.checker.story import good


def test_the_checker_knows_every_kind_that_changes_members() -> None:
    assert set(MEMBER_KINDS) == {name for name, kind in KINDS.items() if kind.changes_members}


@pytest.mark.parametrize("is_default", [False, True])
@pytest.mark.parametrize("reaches_the_system", [False, True])
def test_changes_that_the_user_asked_for_must_take_effect(
    reaches_the_system: bool, is_default: bool, tmp_path: Path
) -> None:
    story = good()
    story.entries[0][2].value["default_faults"] = is_default
    for outcome, at in (("invoke", 1.6), ("fail", 1.7)):
        if reaches_the_system:
            story.add("controller", outcome, "reconfigure", {"change": "c", "action": "remove", "host": "n1"}, at=at)
        else:
            story.add("nemesis", outcome, "remove-member", {"fault": "f9", "step": "start", "effects": []}, at=at)
    verdict = story.check(tmp_path)
    assert [reason.code for reason in verdict.unknown] == ([] if is_default else ["no-change"])
    assert verdict.valid_among_many is True


@pytest.mark.parametrize("syncs", [0, 1])
def test_a_fault_that_met_nothing_is_not_counted(syncs: int, tmp_path: Path) -> None:
    story, timeline = good(), Timeline()
    story.fault("f9", "disk-failing", [{"disk": ["n1"]}], 1.6, 1.7)
    story.entries[-1][2].value["evidence"] = {"n1": {"syncs": syncs}}
    assert story.check(tmp_path).counts["faults_verified"].get("disk-failing", 0) == syncs
    for op in story.ops:
        timeline.feed(op)
    assert timeline.faults["f9"].met_nothing == (not syncs)
