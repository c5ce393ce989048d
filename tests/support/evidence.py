"""The checks for the evidence of scenarios, from the core and from every installed plug-in."""

from __future__ import annotations

from onethrone.checker.checks import checks_of
from onethrone.checker.conclusions import scenario_evidence
from onethrone.extension import installed

EVIDENCE_CHECKS = scenario_evidence.EVIDENCE_CHECKS | {
    name: check for checks in checks_of(installed()) for name, check in checks.scenario_evidence.items()
}
