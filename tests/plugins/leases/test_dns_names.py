"""Candidates reach a lock service by its DNS names."""

from __future__ import annotations

import pytest

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.plugins.leases.systems import stores


@pytest.mark.parametrize(
    ("store", "endpoint"), [("etcd", "db:2379"), ("redis", "db:6379"), ("consul", "10.42.0.1:8500")]
)
def test_candidates_get_the_names_of_a_store_that_uses_them(store: str, endpoint: str) -> None:
    created = stores.create(store, Ensemble({"n1": Node("n1", 1, "10.42.0.1", name="db")}))
    assert created.environment(Node("n2", 2), 0)["ONETHRONE_STORE"] == endpoint
