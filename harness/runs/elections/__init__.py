"""The rules of a run that depend on the kind of election.  `interface` lists them, and `rules_of` chooses."""

from __future__ import annotations

from onethrone.harness.runs.elections.interface import ElectionRules
from onethrone.harness.runs.elections.servers import ServerRules
from onethrone.harness.systems.interface import System
from onethrone.plugins.leases.runs.rules import LeaseRules


def rules_of(system: System) -> ElectionRules:
    """Returns the rules for this system's kind of election."""
    lease = system.profile().lease
    return ServerRules(system) if lease is None else LeaseRules(system, lease)
