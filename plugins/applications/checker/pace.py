"""Shortens the cluster's rests in a run that is about an application."""

from __future__ import annotations

from onethrone.checker.live.recovery_conditions import RecoveryCondition
from onethrone.checker.model.schema import RunOp
from onethrone.plugins.applications.checker.run_part import applications_of


class ShortRests(RecoveryCondition):
    """Ends a wait once the cluster works and can fail over again. Other conditions wait for the application."""

    longest_rest_ns = 3_000_000_000
    needs_all_replicas = False


def short_rests(run: RunOp) -> ShortRests | None:
    """Returns the condition if the run has an application."""
    return ShortRests() if applications_of(run) else None
