"""The `break-requests` fault, which the proxy of an experiment injects (`plugins.leases.experiments`)."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis.fault_types.backends import Backend
from onethrone.nemesis.fault_types.interface import Effects, FaultTemplate, OnServers, Param, Params, Request, by_sender
from onethrone.nemesis.formatting import count, join_names
from onethrone.plugins.leases.nemesis.view import WORKING

LOSE_REQUEST, LOSE_REPLY, DELAY_REPLY, ERROR = "lose-request", "lose-reply", "delay-reply", "error"

PROXY = Backend("request-proxy", off_platform="only a schedule, or the experiments of a campaign, can inject it")

_HOW = {
    LOSE_REQUEST: "request of {hosts} is lost in a connection reset",
    LOSE_REPLY: "reply to {hosts} is lost in a connection reset",
    DELAY_REPLY: "reply to {hosts} is held back",
    ERROR: "request of {hosts} is answered with an error",
}


class BreakRequests(OnServers):
    """Makes a candidate's proxy break requests. The grudge maps each target to the lock service."""

    name = "break-requests"
    noun = "broken request"
    doc = "A candidate's next request to its lock service is lost or fails, or the reply is lost or held back."
    backends = (PROXY,)
    params: ClassVar[Mapping[str, Param]] = {
        "how": Param("what happens to a request", choices=tuple(_HOW)),
        "count": Param("number of requests; default: all until the fault ends", 1, 1000, optional=True, whole=True),
    }
    effect = "degraded"
    hits_services = False
    usual_targets = WORKING
    others = (FaultTemplate(name, WORKING),)
    request: ClassVar[Request] = {"do": name, "by": PROXY.name}

    def grudge(self, hosts: Sequence[str], stores: Sequence[str], clients: Sequence[str]) -> dict[str, list[str]]:
        return {host: list(stores) for host in hosts}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        """Returns a partition in one direction if nothing gets through, and otherwise a degraded link."""
        if "count" in params or params["how"] == ERROR:  # some requests cannot be answered with an error
            return [{"degraded": grudge}]
        return [{"drops": by_sender(grudge) if params["how"] == LOSE_REQUEST else grudge}]

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"how": rng.choice(list(_HOW)), "count": 1}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        names, how = join_names(hosts), value.get("how", ERROR)
        if not begins:
            return f"the requests of {names} are answered normally again"
        text, number = _HOW[how].format(hosts=names), value.get("count")
        if number == 1:
            return f"one {text}"
        return f"every {text}" + (f", {number} times in all" if number else "")

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['packets'], 'message')} affected" if evidence.get("packets") else ""
