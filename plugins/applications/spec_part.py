"""Tells the user's applications from a system's supporting services."""

from __future__ import annotations

from dataclasses import replace

from onethrone.systems import ServerSpec

_NOUN = "application"


def as_application(spec: ServerSpec) -> ServerSpec:
    """Returns a service's spec, marked as the user's application."""
    return replace(spec, startup=replace(spec.startup, after_leader=True, noun=_NOUN))


def is_application(spec: ServerSpec) -> bool:
    """Returns True if this service is the user's application."""
    return spec.startup.noun == _NOUN
