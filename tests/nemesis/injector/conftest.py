"""One host with an injector, shared by the tests of a module and healed after each."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.injectors import DEADLINE_S, Ensemble, ensemble


@pytest.fixture(scope="module")
def one() -> Iterator[Ensemble]:
    with ensemble(1, heal_after_s=30) as hosts:
        yield hosts


@pytest.fixture(autouse=True)
def healed(request: pytest.FixtureRequest) -> Iterator[None]:
    yield
    if "one" in request.fixturenames:
        hosts = request.getfixturevalue("one")
        hosts.ask("n1", "undo-all")
        hosts.injectors["n1"].request("stop", DEADLINE_S, how="kill")
