"""Which service of a Compose file looks like the user's application, and which port an endpoint defaults to."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from onethrone.plugins.compose.application_hint import application_hint
from onethrone.plugins.compose.specs import from_compose
from onethrone.plugins.images.containers import Container, Service
from onethrone.systems import Ensemble, Node, Profile, ServerSpec
from tests.toys.claimant import Claimant, ClaimantSettings


def service(name: str, uses: str, image: str = "shop", **ports: Any) -> ServerSpec:
    container = Container(image=image, environment={"DATABASE": f"{uses}:5432"})
    return from_compose(Service(name=name, container=container, **ports), "/run1")


class Stack(Claimant):
    def __init__(self, services: list[ServerSpec]) -> None:
        super().__init__(ClaimantSettings(), Ensemble({"n1": Node("n1", 1)}))
        self._services = services

    def profile(self) -> Profile:
        return replace(super().profile(), services=self._services)

    def server(self, host: str) -> ServerSpec:
        return replace(super().server(host), aliases=(host,))


def test_a_service_that_publishes_a_port_and_uses_the_proxy_gets_the_hint() -> None:
    stack = Stack([service("lb", "n1", "haproxy", published_ports=[5432]), service("api", "lb", published_ports=[80])])
    assert str(application_hint(stack, ["n1"])).endswith("add --application http://api:80/PATH")


@pytest.mark.parametrize(
    "other",
    [
        service("worker", "n1", ports=[80]),
        service("docs", "elsewhere", published_ports=[80]),
        service("admin", "n1", "dpage/pgadmin4", published_ports=[80]),
    ],
    ids=lambda spec: spec.identity,
)
def test_other_services_get_no_hint(other: ServerSpec) -> None:
    assert application_hint(Stack([other]), ["n1"]) is None


@pytest.mark.parametrize(("ports", "published", "default"), [([80, 90], [80], 80), ([90], [], 90), ([80, 90], [], 0)])
def test_the_default_port_is_the_only_published_one_or_else_the_only_exposed_one(
    ports: list[int], published: list[int], default: int
) -> None:
    assert service("api", "n1", ports=ports, published_ports=published).client_port == default
