"""How often a lease test reads its logs."""

from __future__ import annotations

from onethrone.plugins.leases.runs.deployment import LeaseDeployment


def test_the_log_of_a_lease_candidate_is_always_read_often() -> None:
    deployment = object.__new__(LeaseDeployment)
    deployment._detect_s = 600
    assert deployment.log_period_s == 0.02
