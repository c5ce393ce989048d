"""The `break-requests` fault, and the events that name a candidate's requests (`plugins.leases.experiments`)."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from onethrone.nemesis.fault_types.backends import Backend
from onethrone.nemesis.fault_types.interface import Effects, FaultTemplate, OnServers, Param, Params, Request, by_sender
from onethrone.nemesis.formatting import REQUEST_EVENT, count, join_names
from onethrone.plugins.leases.nemesis.view import WORKING

LOSE_REQUEST, LOSE_REPLY, DELAY_REPLY, ERROR = "lose-request", "lose-reply", "delay-reply", "error"

PROXY = Backend("request-proxy", off_platform="only a schedule, or the experiments of a campaign, can inject it")

_ONE_REQUEST = {
    LOSE_REQUEST: "{request} is lost, and the connection is reset",
    LOSE_REPLY: "the reply to {request} is lost, and the connection is reset",
    DELAY_REPLY: "the reply to {request} is held back",
    ERROR: "{request} is answered with an error",
}
_ALL_REQUESTS = {
    LOSE_REQUEST: "all requests of {hosts} are lost, and their connections are reset",
    LOSE_REPLY: "all replies to {hosts} are lost, and their connections are reset",
    DELAY_REPLY: "all replies to {hosts} are held back",
    ERROR: "all requests of {hosts} are answered with errors",
}


class BreakRequests(OnServers):
    """Makes a candidate's proxy break requests. The grudge maps each target to the lock service."""

    name = "break-requests"
    noun = "broken request"
    doc = "A candidate's next request to its lock service is lost or fails, or the reply is lost or held back."
    backends = (PROXY,)
    params: ClassVar[Mapping[str, Param]] = {
        "how": Param("what happens to a request", choices=tuple(_ONE_REQUEST)),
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
        return {"how": rng.choice(list(_ONE_REQUEST)), "count": 1}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        names, how = join_names(hosts), value.get("how", ERROR)
        if not begins:
            return f"the requests of {names} are answered normally again"
        event = (value.get("trigger") or {}).get("event", "")
        trigger = event.removeprefix(REQUEST_EVENT)
        if value.get("count") == 1:
            request = f"{names}'s {trigger} request" if trigger else f"the next request of {names}"
            return _ONE_REQUEST[how].format(request=request)
        text = _ALL_REQUESTS[how].format(hosts=names)
        if "count" in value:
            text = text.replace("all", f"the next {value['count']}", 1)
        return f"from its {trigger} request on, {text}" if trigger else text

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['packets'], 'message')} affected" if evidence.get("packets") else ""
