"""The target words for an application and its proxies."""

from __future__ import annotations

import random
from collections.abc import Sequence

from onethrone.nemesis.targets import Choice, ClusterView, TargetWord

APPLICATION, PROXIES = "application", "proxies"


def application(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Your application, its workers, and any other service that is not part of the cluster."""
    return list(candidates), ""


def proxies(view: ClusterView, candidates: Sequence[str], rng: random.Random) -> Choice:
    """Every proxy between your application and the cluster."""
    return list(candidates), ""


APPLICATION_TARGETS = {
    APPLICATION: TargetWord(application, service_hosts=lambda view: view.clients, is_clients=True),
    PROXIES: TargetWord(proxies, service_hosts=lambda view: view.proxies),
}
