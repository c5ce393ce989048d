"""Names that do not resolve, resolve slowly, or lead to a wrong address.

The model.  The targets are the hosts that ask, and `names` says whose names are wrong for them.  Its grudge maps the
ones to the others, but cuts no link: connections that exist go on.  So the fault shows little until a kill, a restart
or a partition makes a server look a name up again.

Example: the leader takes each follower for another one.

    Fault("f1", "dns", 5.0, 20.0, "leader", params={"answer": "stale", "names": "followers", "address": "swap"})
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
    Fault,
    FaultError,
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
"""Maximum number of names in a sentence."""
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
    default_use = DefaultUse.SERVERS | DefaultUse.STORES | DefaultUse.CANDIDATES
    style = "poor"
    request = {"do": "dns"}
    simulation = "DnsFault"
    starts_on_host = False
    not_attached = "Onethrone does not control the DNS resolver of an attached server"

    def check_params(self, fault: Fault) -> None:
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
        """All hosts have the same names, and the same stale addresses."""
        own = next(iter(evidence.values()))
        lookups = self.history_fields(params)["lookups"] | {"names": own["names"]}
        for key in ("addresses", "owners") if params["answer"] == STALE else ():
            lookups[key] = {name: own[key][host] for name, host in own["names"].items()}
        return {"lookups": lookups}

    def requests(
        self,
        fault: Fault,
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
        names, owners = list(lookups.get("names", ())), [own for own in lookups.get("owners", {}).values() if own]
        outcome = _OUTCOMES.get(lookups.get("answer", ""), "fail")
        if lookups.get("delay_s"):
            outcome = f"take {lookups['delay_s']:g} s"
        elif 0 < len(owners) <= NAMED_MAX:
            outcome = f"resolve to {join_names(owners)}"
        which = join_names(names) if 0 < len(names) <= NAMED_MAX else f"{len(names)} names" if names else "names"
        return f"DNS lookups of {which} on {join_names(hosts)} {outcome}"

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['lookups'], 'lookup') if evidence['lookups'] else 'no lookups'} affected"


def stale_addresses(params: Params, named: Sequence[str], addresses: Mapping[str, Sequence[str]]) -> dict[str, str]:
    """What each host's name leads to.  In a swap, that is the next of these hosts; for a single one, the next of all.

    >>> addresses = {"n1": ["10.42.0.1"], "n2": ["10.42.0.2"], "n3": ["10.42.0.3"]}
    >>> stale_addresses({"address": "swap"}, ["n1", "n3"], addresses), stale_addresses({}, ["n2"], addresses)
    ({'n1': '10.42.0.3', 'n3': '10.42.0.1'}, {'n2': '10.42.0.254'})
    """
    ring = list(named if len(named) > 1 else addresses)
    if params.get("address") == SWAP and len(ring) > 1:
        return {host: addresses[ring[(ring.index(host) + 1) % len(ring)]][0] for host in named}
    taken = {address for own in addresses.values() for address in own}
    network = ipaddress.IPv4Network(f"{addresses[named[0]][0]}/24", strict=False)
    return dict(zip(named, (str(free) for free in [*network.hosts()][::-1] if str(free) not in taken), strict=False))
