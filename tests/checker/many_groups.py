"""Histories in which each host belongs to many consensus groups."""

from __future__ import annotations

import copy
from typing import Any

from tests.checker.story import Story


def with_groups(groups: dict[str, list[str]], story: Story, declared: Any = None) -> Story:
    """The same run, in which each group does what the one of the story does."""
    story.entries[0][2].value["groups"] = groups if declared is None else declared
    entries = []
    for at, number, op in story.entries:
        of = groups if op.f in ("state", "stored") else (None,)
        for group in of:
            twin = copy.copy(op)
            if group is not None:
                twin.value = {**op.value, "group": group}
            entries.append((at, number, twin))
    story.entries = entries
    return story


HOSTS = ["n1", "n2", "n3"]
