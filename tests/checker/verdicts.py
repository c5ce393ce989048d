"""Reading the violations in a verdict."""

from __future__ import annotations

from pathlib import Path

from onethrone.checker.results import Violation
from tests.checker.story import Story


def violations(story: Story, promise: str, folder: Path) -> list[Violation]:
    return [v for v in story.check(folder).violations if v.promise == promise]
