"""Histories of runs with many consensus groups."""

from __future__ import annotations

from tests.checker.many_groups import HOSTS, with_groups
from tests.checker.story import Story


def together(**stories: Story) -> Story:
    """One run with a group for each story.  All other ops are those of the first story."""
    declared = dict.fromkeys(stories, HOSTS)
    first, *others = (with_groups({name: HOSTS}, story, declared) for name, story in stories.items())
    first.entries += [entry for other in others for entry in other.entries if entry[2].f == "state"]
    return first


def led(*elections: tuple[str, int, float]) -> Story:
    """Ten seconds with these leaders, epochs and times."""
    story = Story()
    for leader, epoch, at in elections:
        story.elect(leader, epoch, at - 0.02)
    story.end(at=10.0)
    return story
