"""Lets the `NemesisDriver`, which runs in threads, send its requests to the candidates of an experiment."""

from __future__ import annotations

import asyncio
import functools
import threading
import time
from collections.abc import Mapping

from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.nemesis.fault_types.interface import Request, When
from onethrone.nemesis.formatting import REQUEST_EVENT
from onethrone.plugins.leases.experiments.candidate_faults import CandidateFaults, RequestTrigger

CANCEL_POLL_S = 0.25
"""Seconds between two checks of whether the driver still wants a trigger."""


class NemesisLink:
    """Implements the driver's `SendAll` and `SendArmed`. Create it in the experiment's event loop."""

    def __init__(self, candidates: Mapping[str, CandidateFaults]) -> None:
        self._candidates = candidates
        self._loop = asyncio.get_running_loop()
        self.has_fired = False
        """Whether a request has triggered a fault."""

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        """Carries out each host's request, and returns the answers. Each step has a timeout of its own."""
        return asyncio.run_coroutine_threadsafe(self._send_all(requests), self._loop).result()

    def arm(self, requests: Mapping[str, Request], when: When, cancelled: threading.Event) -> dict[str, InjectorAnswer]:
        """Carries out the request of the first candidate that sends what `when` waits for, and returns its answer."""
        return asyncio.run_coroutine_threadsafe(self._arm(requests, when, cancelled), self._loop).result()

    async def _send_all(self, requests: Mapping[str, Request]) -> dict[str, InjectorAnswer]:
        began_ns = time.monotonic_ns()
        for host, request in requests.items():
            self._begin(host, request)
        answers = await asyncio.gather(*(self._finish(host, request, began_ns) for host, request in requests.items()))
        return dict(zip(requests, answers, strict=True))

    def _begin(self, host: str, request: Request) -> None:
        # Of a refusal between a candidate and the lock service, the candidate's proxy does both halves.
        if host in self._candidates:
            self._candidates[host].begin(request)

    async def _finish(self, host: str, request: Request, began_ns: int) -> InjectorAnswer:
        """Returns the answer to a request that has begun."""
        candidate = self._candidates.get(host)
        try:
            if candidate is None:
                evidence = {"in_proxy": True}
            elif request["do"] == "undo":
                evidence = await candidate.undo(request["fault"])
            else:
                evidence = await candidate.verify(request)
        except TimeoutError:
            return InjectorAnswer(ok=False, error="the candidate did not react to the signal", unknown=True, host=host)
        return InjectorAnswer(True, evidence, began_ns=began_ns, done_ns=time.monotonic_ns(), host=host)

    async def _arm(
        self, requests: Mapping[str, Request], when: When, cancelled: threading.Event
    ) -> dict[str, InjectorAnswer]:
        fired: asyncio.Future[tuple[str, int]] = self._loop.create_future()
        request_name = when.event.removeprefix(REQUEST_EVENT)

        def fire(host: str) -> None:
            if not fired.done():
                fired.set_result((host, time.monotonic_ns()))
                if not when.after_ms:
                    self._begin(host, requests[host])

        triggers = {
            host: RequestTrigger(request_name, when.nth, functools.partial(fire, host))
            for host in requests
            if host in self._candidates
        }
        for host, trigger in triggers.items():
            self._candidates[host].triggers.append(trigger)
        give_up_at = time.monotonic() + when.within_s
        while not (fired.done() or cancelled.is_set()) and (left_s := give_up_at - time.monotonic()) > 0:
            await asyncio.wait([fired], timeout=min(left_s, CANCEL_POLL_S))
        for host, trigger in triggers.items():
            self._candidates[host].triggers.remove(trigger)
        if not fired.done():
            names = sorted({name for host in triggers for name in self._candidates[host].request_names})
            error = f"no {request_name} request was sent within {when.within_s:g} s; seen: {', '.join(names) or 'none'}"
            return {host: InjectorAnswer(ok=False, error=error, host=host) for host in requests}
        (host, began_ns), self.has_fired = fired.result(), True
        if when.after_ms:
            await asyncio.sleep(when.after_ms / 1000)
            return await self._send_all({host: requests[host]})
        return {host: await self._finish(host, requests[host], began_ns)}
