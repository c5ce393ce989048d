"""The volumes and health checks of services that run from images."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from onethrone.harness.systems import services
from onethrone.harness.systems.sandbox import HealthCheck
from onethrone.plugins.images.containers import Container, Volume
from onethrone.systems import ServerSpec, Startup


def spec(name: str, **depends_on: Any) -> ServerSpec:
    return services.service(("true",), "/run1", Startup(name=name, depends_on=depends_on))


def test_data_faults_are_refused_where_the_data_may_be_shared() -> None:
    def why_not(*volumes: Volume) -> str | None:
        return services.why_no_data_faults(replace(spec("a"), sandbox=Container(image="a", volumes=volumes)))

    shared = Volume(target="/both", name="both")
    assert "/both" in (why_not(shared) or "")
    assert not why_not(shared, Volume(target="/data"))
    assert not why_not(replace(shared, read_only=True))


def test_a_check_that_is_turned_off_is_none_and_another_runs_in_the_container() -> None:
    def check_of(*test: str) -> HealthCheck | None:
        container = Container(image="a", healthcheck=HealthCheck(test=test))
        return services.health_check(replace(spec("a"), sandbox=container), {})

    assert check_of() is None
    assert (found := check_of("ping", "me")) is not None
    assert found.test[-3:] == ["exec", "ping", "me"]
