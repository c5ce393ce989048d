"""Faults that delay, reorder or corrupt a server's responses to its clients.

Usually the fault affects the server's client ports, as `isolate-clients` does. In a run with contenders
(`ClusterView.contenders`), those are the clients. A fault that targets a contender affects what every server sends to
that contender. A fault that targets a server affects what that server sends to every contender.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis.fault_types.backends import DELAY_LINE
from onethrone.nemesis.fault_types.corrupt import Corrupt
from onethrone.nemesis.fault_types.delay import Delay
from onethrone.nemesis.fault_types.interface import (
    DELAY_MS,
    AtSender,
    Effects,
    FaultError,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Params,
    Request,
    by_sender,
    log_uniform,
)
from onethrone.nemesis.fault_types.reorder import Reorder
from onethrone.nemesis.formatting import describe_packets, join_names
from onethrone.nemesis.targets import ClusterView


class ToClients(OnServers):
    """The base class of the fault types that apply the network fault `model` to packets sent to clients."""

    model: ClassVar[AtSender]
    backends = (DELAY_LINE,)
    effect = "degraded"
    hides_server = True
    hits_services = False
    usual_targets = "leader"
    request: ClassVar[Request] = {"do": "net", "backend": DELAY_LINE.name}

    def __init_subclass__(cls) -> None:
        if "params" not in vars(cls):
            cls.params = {name: param for name, param in cls.model.params.items() if name != "port"}
        if "others" not in vars(cls):
            cls.others = (FaultTemplate(cls.name, "leader"), FaultTemplate(cls.name, "follower"))

    def grudge(self, hosts: Sequence[str], stores: Sequence[str], clients: Sequence[str]) -> dict[str, list[str]]:
        """Maps each contender to the servers whose packets to that contender are affected."""
        senders = {host: [store for store in stores if store in hosts or host in hosts] for host in clients}
        return {host: stores for host, stores in senders.items() if stores}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{self.effect: grudge}] if grudge else []

    def acting(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]]) -> Sequence[str]:
        return list(by_sender(grudge)) or hosts

    def history_fields(self, params: Params) -> dict[str, Any]:
        return {"cuts_clients": True}

    def size(self, params: Params) -> dict[str, float] | None:
        return self.model.size(params)

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return self.model.pick_params(rng, variant)

    def link(self, params: Params) -> dict[str, Any]:
        """Returns what the injector should do to the packets of each link, like `OnLinks.link`."""
        return self.model.link(params)

    def requests(
        self,
        fault: FaultSpec,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        """Returns a request for each affected lock service server or, without any, for each target's client ports."""
        request, link = {**self.request, "fault": fault.id}, self.link(fault.params)
        of_stores = {
            store: request | {"links": {address: link for host in clients for address in addresses[host]}}
            for store, clients in by_sender(grudge).items()
        }
        return of_stores or {host: request | {"clients": {"link": link}} for host in hosts}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        sender, receivers = _ends(hosts, value)
        return f"the links from {sender} to {receivers} are {self.model.link_state if begins else 'back to normal'}"

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return describe_packets(evidence)


class DelayClients(ToClients):
    name = "delay-clients"
    noun = "client packet delay"
    doc = "Like `delay`, but for packets from the server to its clients."
    model = Delay()


class ReorderClients(ToClients):
    name = "reorder-clients"
    noun = "client packet reordering"
    doc = "Like `reorder`, but for packets from the server to its clients."
    model = Reorder()


class CorruptClients(ToClients):
    name = "corrupt-clients"
    noun = "client packet corruption"
    doc = "Like `corrupt`, but for packets from the server to its clients."
    model = Corrupt()


class SlowStore(ToClients):
    name = "slow-store"
    noun = "slow lock service"
    doc = (
        "The lock service or DCS executes requests, but responds late. Target a client, such as a candidate, to delay"
        " the responses that it receives. Target a server of the lock service to delay the responses that it sends."
    )
    model = Delay()
    params = {
        "delay_ms": DELAY_MS._replace(doc="delay added to each response; default: until the fault ends", optional=True),
        "jitter_ms": Delay.params["jitter_ms"],
    }
    others = (
        FaultTemplate(name, "leader"),
        FaultTemplate(name, "leader", variant="never"),
        FaultTemplate(name, "all", high=0.6),
    )
    request = ToClients.request | {"only_data": True}
    hits_services = True

    def aim(
        self, params: Params, hosts: tuple[str, ...], view: ClusterView, rng: random.Random
    ) -> tuple[tuple[str, ...], dict[str, list[str]]]:
        """Returns the hosts and the grudge. If coordinators have their own hosts, their clients are the members.

        Other supporting services are removed from the targets, because their clients are unknown.
        """
        stores = [host for host in view.voting_coordinators if host in view.services]
        hosts = tuple(host for host in hosts if host in stores or host not in view.services)
        return (hosts, self.grudge(hosts, stores, view.servers)) if stores else super().aim(params, hosts, view, rng)

    def check_params(self, fault: FaultSpec) -> None:
        if "jitter_ms" in fault.params and "delay_ms" not in fault.params:
            raise FaultError(
                "params", "jitter_ms needs delay_ms; without delay_ms, responses are held until the fault ends"
            )

    def size(self, params: Params) -> dict[str, float] | None:
        return super().size(params) if "delay_ms" in params else None

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {} if variant == "never" else {"delay_ms": log_uniform(rng, 100, 2000)}

    def link(self, params: Params) -> dict[str, Any]:
        return super().link(params) if "delay_ms" in params else {"hold": {}}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        who, whom = _ends(hosts, value)
        ending = "s" if value.get("grudge") or len(hosts) == 1 else ""
        if not begins:
            return f"{who} answer{ending} {whom} on time again"
        if not isinstance(value.get("delay_ms"), int | float):
            return f"{who} stop{ending} answering {whom}"
        return f"{who} answer{ending} {whom} {value['delay_ms'] / 1000:g} s late"


def _ends(hosts: list[str], value: Mapping[str, Any]) -> tuple[str, str]:
    """Returns the senders and the receivers of the affected packets, as text for a report."""
    grudge = value.get("grudge")
    return ("the lock service", join_names(list(grudge))) if grudge else (join_names(hosts), "clients")


TO_CLIENTS = tuple(fault_type.name for fault_type in ToClients.__subclasses__())
"""The names of the fault types in this module."""
