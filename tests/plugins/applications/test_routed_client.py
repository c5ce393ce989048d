"""A Python system with a routed client need not list `applications`, which release 0.6 did not have."""

from __future__ import annotations

from dataclasses import replace

import pytest

from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.runs.scheduling.run_schedule import run_op_value
from onethrone.plugins.applications.checker.application_recovery import GUARANTEE
from onethrone.systems import GuaranteeSpec, Profile, RoutedClient, ServerSpec

PLAN = Plan(hosts=HostsPlan(make="lab:3"))


class OutsideSystem:
    Settings = system_of(PLAN).Settings

    def __init__(self, is_routed: bool) -> None:
        self._is_routed = is_routed

    def profile(self) -> Profile:
        usual = system_of(PLAN).profile()
        assert usual.clients
        routed = RoutedClient("proxy:5000", usual.clients.sessions) if self._is_routed else None
        unenforced = GuaranteeSpec(GUARANTEE.name, "reported", why="the proxy is slow")
        return replace(usual, clients=replace(usual.clients, routed=routed), guarantees=[*usual.guarantees, unenforced])

    def server(self, host: str) -> ServerSpec:
        return system_of(PLAN).server(host)


@pytest.mark.parametrize("is_routed", [True, False])
def test_the_run_op_keeps_what_a_routed_client_does_not_enforce(is_routed: bool) -> None:
    value = run_op_value(PLAN, OutsideSystem(is_routed), ensemble_of(PLAN))
    assert (GUARANTEE.name in value["unjudged"]) == is_routed
    assert ("applications" in value.get("plugins", ())) == is_routed
