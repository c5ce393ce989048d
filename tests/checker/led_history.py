"""A small valid history for tests to damage."""

from __future__ import annotations

from typing import Any

from tests.checker.story import Story


def led(**run: Any) -> Story:
    story = Story(3, **run)
    story.elect("n3", epoch=1, at=0.5)
    return story
