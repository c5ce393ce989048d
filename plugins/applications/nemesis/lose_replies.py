"""The `lose-replies` fault: the servers execute a client's requests, but some of their replies never arrive.

A client that loses the reply to its commit cannot know whether its write was stored. If it sends the write again,
the write is stored twice. A failover loses such a reply only by chance, so this fault does it on purpose:

    application  --- BEGIN --->  <-- ok --  --- INSERT --->  <-- ok --  --- COMMIT --->  <-- reset --

The targets are the clients' hosts. The fault acts on every member and proxy, but only on what they send to the targets.
Replication, health checks and Onethrone's own clients are therefore not affected.
`plugins.applications.injector.lost_replies` explains which replies are lost.

Example: `FaultSpec("f1", "lose-replies", 5.0, 20.0, "application")`.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis.fault_types.backends import NUMGEN
from onethrone.nemesis.fault_types.interface import (
    Effects,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Param,
    Params,
    Request,
    by_sender,
)
from onethrone.nemesis.formatting import count, join_names
from onethrone.nemesis.targets import ClusterView
from onethrone.plugins.applications.nemesis.targets import APPLICATION

FIRST_GAP = 12
"""The default of `first_gap`. It is long enough for a client's retry to get through."""


class LoseReplies(OnServers):
    """Loses replies. The grudge maps each target to the members and proxies whose replies it loses."""

    name = "lose-replies"
    noun = "loss of replies"
    doc = "The servers execute the target's requests, but some replies are lost, and those connections are reset."
    backends = (NUMGEN,)
    params: ClassVar[Mapping[str, Param]] = {
        "first_gap": Param(
            f"replies from the first loss to the second; later gaps are longer; default: {FIRST_GAP}",
            2,
            1000,
            optional=True,
            whole=True,
        )
    }
    effect = "degraded"
    usual_targets = APPLICATION
    others = (FaultTemplate(name, APPLICATION),)
    request: ClassVar[Request] = {"do": "net"}

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        """Returns the target hosts, and a map from each to the servers and proxies whose replies it will lose.

        Targets and protected hosts are not among those senders. Both results are empty if no sender is left.
        """
        senders = [host for host in (*view.stores, *view.proxies) if host not in (*hosts, *view.protected)]
        return (hosts, dict.fromkeys(hosts, senders)) if senders else ((), {})

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        """Returns short gaps for the variant "early", which suits a client that only sends a few requests."""
        return {"first_gap": rng.choice((2, 3))} if variant == "early" else {}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        """Returns the fault's one effect for the history, which covers the links in `grudge`."""
        return [{self.effect: grudge}]

    def acting(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Sequence[str]:
        """Returns the hosts that apply the fault: the servers and proxies that send the replies, not their clients."""
        return list(by_sender(grudge))

    def requests(
        self,
        fault: FaultSpec,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        """Returns the injector request for each sender in `grudge`, to lose some of its replies to `hosts`."""
        link = {"lose_replies": fault.params.get("first_gap", FIRST_GAP)}
        links = {address: link for host in hosts for address in addresses[host]}
        return {sender: {**self.request, "fault": fault.id, "links": links} for sender in by_sender(grudge)}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        """Returns a clause that says that replies to `hosts` are lost if the fault `begins`, or else arrive again."""
        if begins:
            return f"some replies from the cluster to {join_names(hosts)} are lost, and their connections are reset"
        return f"all replies reach {join_names(hosts)} again"

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        """Returns a phrase such as "3 connections reset", or "" if the fault reset none."""
        return f"{count(evidence['packets'], 'connection')} reset" if evidence.get("packets") else ""
