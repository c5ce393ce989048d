"""Declares the plug-in `kubernetes` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="kubernetes",
    summary="Tests a system on a Kubernetes cluster.",
)
