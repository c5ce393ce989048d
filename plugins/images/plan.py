"""The key of a plan that pins container images."""

from __future__ import annotations

from onethrone.harness.plan.keys import PlanPart


class ImagesPart(PlanPart, frozen=True):
    """The key `images` of a plan."""

    images: tuple[str, ...] = ()
    """Pinned container images, as `NAME:TAG@sha256:HASH`. A run records them, so that a rerun uses the same images."""
