"""The `new-address` fault: a server restarts with a different IP address, as a rescheduled pod does.

The server is killed, and its host gets a new address permanently. The server restarts `late_s` before the fault ends,
and its DNS record is updated at the end:

    at_s                       end - late_s                     end = at_s + for_s
     |--- down and isolated ---|--- running, with stale DNS ---|--- DNS is correct

Without `late_s`, the DNS record is updated before the server starts. If `late_s` is at least `for_s`, or the fault has
no duration, the server restarts at once. `harness.runs.faults.moves` explains how other faults follow the new address.

Example: two followers swap addresses, are down for 1 s, and then have each other's names for 20 s.

    FaultSpec("f1", "new-address", 5.0, 21.0, "follower, follower", params={"address": "swap", "late_s": 20})
"""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from onethrone.nemesis import target_lists, targets
from onethrone.nemesis.fault_types.backends import NFT, RESOLVER
from onethrone.nemesis.fault_types.interface import (
    ENDLESS_S,
    DefaultUse,
    Effects,
    FaultChange,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Param,
    Params,
    Request,
    log_uniform,
)
from onethrone.nemesis.formatting import count, join_names

FRESH, SWAP = "fresh", "swap"
MOVE, LATE_S = "move", "late_s"


class NewAddress(OnServers):
    """Gives hosts new addresses. With `late_s`, the grudge maps each host that gets stale answers to those hosts."""

    name = "new-address"
    noun = "address change"
    synonyms = ("new-ip", "move", "reschedule")
    doc = "The server is killed, and restarts with a different IP address, like a rescheduled pod."
    backends = (RESOLVER,)
    params = {
        "address": Param(
            "whether the server gets an unused address (the default), or swaps with another target or a follower",
            choices=(FRESH, SWAP),
            optional=True,
        ),
        LATE_S: Param(
            "how long its DNS record stays stale; the server restarts this long before the fault ends",
            0,
            ENDLESS_S,
            optional=True,
        ),
    }
    effect = "down"
    others = (
        FaultTemplate(name, "leader"),
        FaultTemplate(name, "follower"),
        FaultTemplate(name, "follower", variant=SWAP),
    )
    usual_targets = "leader"
    probe_variant = FRESH
    default_use = DefaultUse.SERVERS
    request = {"do": MOVE}
    moves = True
    simulation = "NewAddress"
    needs_own_server = "Onethrone never changes the address of an attached server's host"

    def works_with(self, capabilities: Collection[str]) -> bool:
        return super().works_with(capabilities) and NFT.name in capabilities

    def why_not(self, capabilities: Mapping[str, str]) -> str | None:
        return super().why_not(capabilities) or capabilities.get(NFT.name) or None

    def simulation_of(self, params: Params) -> str:
        return "" if params.get("address") == SWAP and params.get(LATE_S) else self.simulation

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: targets.ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        """Returns the hosts to move, adding a partner to a single swapping host, and the grudge of stale lookups."""
        if params.get("address") == SWAP and len(hosts) == 1:
            others = [f"{word} except {target_lists.name_of(hosts[0])}" for word in ("follower", "random")]
            partner = next(filter(None, (targets.pick(other, view, rng).hosts for other in others)), ())
            hosts = hosts + partner if partner else ()
        asking = [host for host in view.servers if host not in view.protected] if hosts and params.get(LATE_S) else []
        return hosts, {host: list(hosts) for host in asking}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        effects: Effects = [{"down": list(hosts)}]
        if grudge:
            effects.append({"names": grudge})
        return effects

    def change(self, fault: FaultSpec, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> FaultChange | None:
        """Returns the step that restarts the servers while their DNS records are stale, or None without `late_s`."""
        if not (late_s := fault.params.get(LATE_S)):
            return None
        down_s = max(0.0, (fault.for_s or 0.0) - late_s)
        return FaultChange(down_s, {host: {"do": "arrive", "fault": fault.id} for host in hosts}, [{"names": grudge}])

    def history_fields(self, params: Params) -> dict[str, Any]:
        return {"lookups": {"answer": "stale"}} if params.get(LATE_S) else {}

    def verified_fields(self, params: Params, evidence: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
        """Returns the stale names, their old addresses, and the new owner of each address, as the field `lookups`."""
        if not params.get(LATE_S):
            return {}
        moves = {host: own for host, own in evidence.items() if "to" in own}
        names = next(iter(moves.values()))["names"]
        owners = {move["to"]: host for host, move in moves.items()}
        addresses = {name: moves[host]["from"] for name, host in names.items()}
        whose = {name: owners.get(address) for name, address in addresses.items()}
        return {"lookups": {"answer": "stale", "names": names, "addresses": addresses, "owners": whose}}

    def requests(
        self,
        fault: FaultSpec,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        """Returns a `move` request for each moving host, and a `dns` request for each host that gets stale answers.

        A host that needs both gets the `dns` request inside its `move` request, as `stale`.
        """
        old = {host: addresses[host][0] for host in hosts}
        stale = {"do": "dns", "fault": fault.id, "answer": "stale", "hosts": list(hosts), "addresses": old}
        asking = {host: {**stale, "own": host in hosts} for host in grudge}
        move = {**self.request, "fault": fault.id, "address": fault.params.get("address", FRESH)}
        return {host: {**move, "home": old[host], "stale": asking.pop(host, None)} for host in hosts} | asking

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"address": variant or FRESH, LATE_S: rng.choice((0, log_uniform(rng, 1, 30)))}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        who, several = join_names(hosts), len(hosts) > 1
        if not begins and value.get(LATE_S):
            return f"the DNS records of {who} are updated" if several else f"the DNS record of {who} is updated"
        if not begins:
            return f"{who} start at their new addresses" if several else f"{who} starts at its new address"
        if value.get("address") == SWAP:
            return f"{who} are killed, and swap addresses"
        return f"{who} are killed, and get new addresses" if several else f"{who} is killed, and gets a new address"

    def describe_change(self, hosts: list[str]) -> str:
        return f"{self.describe(False, hosts, {})}, with {'stale DNS records' if hosts[1:] else 'a stale DNS record'}"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return f"from {evidence['from']} to {evidence['to']}" if "to" in evidence else ""

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['lookups'], 'lookup')} got a stale address" if evidence.get("lookups") else ""
