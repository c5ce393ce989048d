"""Bursts of writes, which the run's clients send (`harness.workloads.bursts`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.backends import CLIENTS
from onethrone.nemesis.fault_types.interface import OnServers, Param, Params

WORKLOAD = "workload"
"""The `by` of a load request, which goes to the workload instead of an injector."""
IN_FLIGHT = 3
"""Number of writes that one writer sends without waiting for an answer."""


class WriteBurst(OnServers):
    name = "load"
    noun = "burst of writes"
    synonyms = ("burst",)
    doc = (
        "Extra clients send the server hundreds of writes per second. It is scheduled like a fault, but is not included"
        " in a run's count of faults."
    )
    backends = (CLIENTS,)
    params = {
        "writers": Param(f"number of writers per server, each with {IN_FLIGHT} writes in flight", 1, 50, whole=True),
        "writes": Param(
            "if set, the writers send at a higher rate, and stop after attempting this many writes",
            1,
            20_000,
            optional=True,
            whole=True,
        ),
    }
    effect = "-"
    is_load = True
    usual_targets = "leader"
    needs_own_server = "it would leave thousands of test values in an attached server"
    hits_services = False
    request = {"do": "load", "by": WORKLOAD}
    start_verbs = ("gets a burst of writes", "get a burst of writes")
    stop_verbs = ("is back to normal load", "are back to normal load")
    simulation = "Load"

    def history_fields(self, params: Params) -> dict[str, Any]:
        return {"is_load": True}

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return f"{evidence['acknowledged']:,} of {evidence['sent']:,} acknowledged"
