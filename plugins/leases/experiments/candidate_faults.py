"""Applies and undoes the faults on one candidate of an experiment, as the injector does on a host."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from onethrone.nemesis.fault_types.interface import Request
from onethrone.plugins.leases.experiments.candidate_process import CandidateProcess
from onethrone.plugins.leases.experiments.protocols.interface import StoreRequest
from onethrone.plugins.leases.experiments.proxy import Breakage, RequestProxy, Route
from onethrone.plugins.leases.nemesis.break_requests import BreakRequests

NAMES_MAX = 20
"""Maximum number of request types that an error lists."""

type Evidence = dict[str, Any]


@dataclass(eq=False)
class RequestTrigger:
    """Calls `fire` when the candidate sends the request `name` for the `left`th time, before that request goes on."""

    name: str
    left: int
    fire: Callable[[], None]


class CandidateFaults:
    """One candidate with its proxy. `before_reply` gets the candidate's name, and `on_request` its name and request."""

    def __init__(
        self,
        process: CandidateProcess,
        route: Route,
        before_reply: Callable[[str], Awaitable[None]],
        on_request: Callable[[str, StoreRequest], None],
    ) -> None:
        self.process, self._store_address = process, route.endpoint[0]
        self._before_reply, self._note_request = before_reply, on_request
        self.proxy = RequestProxy(process.host, route, self._on_request, self._on_reply)
        self.triggers: list[RequestTrigger] = []
        self.request_names: set[str] = set()
        self._down: set[str] = set()
        self._paused: set[str] = set()
        self._refused: set[str] = set()
        """The ids of the faults that keep the candidate down, paused or refused."""

    def begin(self, request: Request) -> None:
        """Applies a fault at once. `verify` then waits for its effect."""
        fault, process = request["fault"], self.process
        match request["do"]:
            case "kill":
                self._down.add(fault)
                # A paused process would not handle SIGTERM.
                process.ask_to_stop("kill" if self._paused else request["how"])
            case "pause":
                self._paused.add(fault)
                process.pause()
            case "net" if self._store_address in request["links"]:  # a rival is only told to refuse the target
                self._refused.add(fault)
                self.proxy.refuse()
            case BreakRequests.name:
                self.proxy.breakages[fault] = Breakage(request["how"], request.get("count"))

    async def verify(self, request: Request) -> Evidence:
        """Returns the evidence that a fault which has begun is in effect. Raises TimeoutError."""
        match request["do"]:
            case "kill":
                await self.process.await_stop()
                return {"gone": True}
            case "pause":
                return {"stopped": await self.process.await_pause()}
        return {"in_proxy": True}

    async def undo(self, fault: str) -> Evidence:
        """Ends a fault, and returns the evidence. What a second fault also holds stays as it is."""
        if breakage := self.proxy.breakages.pop(fault, None):
            breakage.is_over.set()
            return {"packets": breakage.hits}
        if _release(self._refused, fault):
            await self.proxy.listen()
        if _release(self._paused, fault):
            self.process.resume()
        if _release(self._down, fault):
            self.process.start()
        return {"undone": True}

    def _on_request(self, request: StoreRequest) -> None:
        self._note_request(self.process.host.name, request)
        if request.name and len(self.request_names) < NAMES_MAX:
            self.request_names.add(request.name)
        for trigger in [each for each in self.triggers if each.name == request.name]:
            trigger.left -= 1
            if trigger.left == 0:
                trigger.fire()

    async def _on_reply(self) -> None:
        # Lines that were printed before the reply must not be dated after it.
        self.process.read_output()
        await self._before_reply(self.process.host.name)
        self.process.read_output()


def _release(faults: set[str], fault: str) -> bool:
    """Removes a fault from the set, and returns True if it was the last one in it."""
    if fault not in faults:
        return False
    faults.remove(fault)
    return not faults
