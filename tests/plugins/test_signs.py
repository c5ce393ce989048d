"""The signs by which a history shows that it reached a scenario, in the core and in all plug-ins."""

from __future__ import annotations

from onethrone.nemesis.scenarios import Sign
from onethrone.plugins.applications.nemesis.client_scenarios import ClientSign
from onethrone.plugins.kubernetes.nemesis.pod_scenarios import PodSign
from onethrone.plugins.leases.nemesis.lease_scenarios import LeaseSign
from tests.support.evidence import EVIDENCE_CHECKS


def test_the_nemesis_and_the_checker_know_the_same_signs() -> None:
    assert {sign.key for sign in (*Sign, *LeaseSign, *ClientSign, *PodSign)} == set(EVIDENCE_CHECKS)
