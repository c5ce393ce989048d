"""The `dns` fault: lookups fail, are slow, or return the wrong address.

The targets are the hosts whose lookups are affected, and `names` selects the hosts whose names are affected. The grudge
maps each target to those hosts, but blocks no link, so open connections keep working. The fault therefore does little
until a kill, a restart or a partition makes a server look up a name again.

Example: on the leader, each follower's name resolves to another follower.

    FaultSpec("f1", "dns", 5.0, 20.0, "leader", params={"answer": "stale", "names": "followers", "address": "swap"})
"""

from __future__ import annotations

import ipaddress
import random
from collections.abc import Mapping, Sequence
from typing import Any

from onethrone.nemesis.fault_types.backends import RESOLVER
from onethrone.nemesis.fault_types.interface import (
    DefaultUse,
    Effects,
    FaultError,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Param,
    Params,
    Request,
    log_uniform,
)
from onethrone.nemesis.formatting import count, join_names

SLOW, STALE, SWAP = "slow", "stale", "swap"
NAMED_MAX = 3
"""The maximum number of names that a description lists."""
_OUTCOMES = {
    "nxdomain": "return NXDOMAIN",
    "servfail": "return SERVFAIL",
    "timeout": "time out",
    SLOW: "are slow",
    STALE: "return a stale address",
}
ANSWERS = tuple(_OUTCOMES)


class Dns(OnServers):
    name = "dns"
    noun = "DNS fault"
    synonyms = ("nxdomain", "servfail", "resolver")
    doc = "DNS lookups on the targets fail, are slow, or return a stale address."
    backends = (RESOLVER,)
    params = {
        "answer": Param("how lookups are answered", choices=ANSWERS),
        "names": Param(
            "a target that selects the affected names; default: all names, including the host's own",
            optional=True,
            target=True,
        ),
        "delay_s": Param("the delay of a slow answer", 0.001, 600, optional=True),
        "address": Param(
            "the address in a stale answer; default: unused",
            choices=("unused", SWAP),
            optional=True,
        ),
    }
    effect = "names"
    others = tuple(FaultTemplate("dns", targets) for targets in ("leader", "follower", "all"))
    usual_targets = "all"
    default_use = DefaultUse.SERVERS
    style = "poor"
    request = {"do": "dns"}
    simulation = "DnsFault"
    needs_own_server = "Onethrone does not control the DNS resolver of an attached server"

    def check_params(self, fault: FaultSpec) -> None:
        """Raises FaultError if `delay_s` or `address` does not fit the `answer`, or a slow answer has no delay."""
        answer = fault.params["answer"]
        if answer == SLOW and "delay_s" not in fault.params:
            raise FaultError("params", f"a slow answer needs the parameter delay_s ({self.params['delay_s'].doc})")
        for name, needed in (("delay_s", SLOW), ("address", STALE)):
            if name in fault.params and answer != needed:
                raise FaultError(f"params.{name}", f'this parameter only applies to answer = "{needed}"')

    def simulation_of(self, params: Params) -> str:
        return "" if params.get("address") == SWAP else self.simulation

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{self.effect: grudge}]

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": params["delay_s"]} if params["answer"] == SLOW else None

    def history_fields(self, params: Params) -> dict[str, Any]:
        return {"lookups": {name: params[name] for name in ("answer", "delay_s") if name in params}}

    def verified_fields(self, params: Params, evidence: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
        """Returns the affected names, and any stale addresses, as the history field `lookups`."""
        reported = next(iter(evidence.values()))  # all hosts report the same names and addresses
        lookups = self.history_fields(params)["lookups"] | {"names": reported["names"]}
        if params["answer"] == STALE:
            for key in ("addresses", "owners"):
                lookups[key] = {name: reported[key][host] for name, host in reported["names"].items()}
        return {"lookups": lookups}

    def requests(
        self,
        fault: FaultSpec,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        named = list(grudge[hosts[0]]) if hosts else []
        request = {**self.request, "fault": fault.id, "hosts": named, **self.history_fields(fault.params)["lookups"]}
        if fault.params["answer"] == STALE and named:
            request["addresses"] = stale_addresses(fault.params, named, addresses)
        return dict.fromkeys(hosts, request)

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        answer = variant or rng.choice(ANSWERS)
        return {"answer": answer} | ({"delay_s": log_uniform(rng, 100, 8000) / 1000} if answer == SLOW else {})

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        if not begins:
            return f"DNS works again on {join_names(hosts)}"
        lookups = value.get("lookups") or {}
        names = list(lookups.get("names", ()))
        owners = [owner for owner in lookups.get("owners", {}).values() if owner]
        outcome = _OUTCOMES.get(lookups.get("answer", ""), "fail")
        if lookups.get("delay_s"):
            outcome = f"take {lookups['delay_s']:g} s"
        elif 0 < len(owners) <= NAMED_MAX:
            outcome = f"resolve to {join_names(owners)}"
        if not names:
            which = "names"
        elif len(names) <= NAMED_MAX:
            which = join_names(names)
        else:
            which = f"{len(names)} names"
        return f"DNS lookups of {which} on {join_names(hosts)} {outcome}"

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['lookups'], 'lookup') if evidence['lookups'] else 'no lookups'} affected"


def stale_addresses(params: Params, named: Sequence[str], addresses: Mapping[str, Sequence[str]]) -> dict[str, str]:
    """Returns the wrong address that the name of each host in `named` should resolve to.

    By default, that is an unused address. In a swap, it is the address of the next host in `named`, or of the next host
    of the cluster if `named` has only one host.

    >>> addresses = {"n1": ["10.42.0.1"], "n2": ["10.42.0.2"], "n3": ["10.42.0.3"]}
    >>> stale_addresses({"address": "swap"}, ["n1", "n3"], addresses), stale_addresses({}, ["n2"], addresses)
    ({'n1': '10.42.0.3', 'n3': '10.42.0.1'}, {'n2': '10.42.0.254'})
    """
    ring = list(named if len(named) > 1 else addresses)
    if params.get("address") == SWAP and len(ring) > 1:
        return {host: addresses[ring[(ring.index(host) + 1) % len(ring)]][0] for host in named}
    taken = {address for own in addresses.values() for address in own}
    network = ipaddress.IPv4Network(f"{addresses[named[0]][0]}/24", strict=False)
    unused = (str(address) for address in reversed(list(network.hosts())) if str(address) not in taken)
    return dict(zip(named, unused, strict=False))
