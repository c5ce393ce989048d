"""The rules of a run that depend on the kind of election.  `interface` lists them, and `rules_of` chooses.

`servers` has the default rules, for servers that elect a leader among themselves.
"""

from __future__ import annotations

from typing import Protocol

from onethrone.extension import ExtensionPoint, Loader
from onethrone.harness.runs.elections.interface import ElectionRules
from onethrone.harness.runs.elections.servers import ServerRules
from onethrone.harness.systems.interface import System


class _RulesSource(Protocol):
    """The one method of `harness.runs.activity.Activity` that matters here. That module builds on this package."""

    def election_rules(self, system: System) -> ElectionRules | None: ...


_ACTIVITIES: ExtensionPoint[Loader[_RulesSource]] = ExtensionPoint("activities")


def rules_of(system: System) -> ElectionRules:
    """Returns the rules for this system's kind of election."""
    for load in _ACTIVITIES.of(system.profile().plugins):
        if rules := load().election_rules(system):
            return rules
    return ServerRules(system)
