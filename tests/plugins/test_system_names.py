"""The systems of the built-in plug-ins are found by name."""

from __future__ import annotations

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.plugins.zookeeper.system import ZooKeeper


def test_the_systems_of_plugins_are_found_and_suggested() -> None:
    assert {"onethrone", "zookeeper", "etcd"} <= set(registry.names())
    assert registry.load("zookeeper") is ZooKeeper
    with pytest.raises(UsageError, match="available: consul, etcd, "):
        registry.load("zookeper")
