"""Runs a `LockWatch` and its proxy in a thread of the injector, whose own loop sometimes blocks."""

from __future__ import annotations

import asyncio
import collections
import threading
from collections.abc import Coroutine
from typing import Any

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.server.processes import Operation
from onethrone.plugins.leases.injector.lab_proxy import LabProxy
from onethrone.plugins.leases.injector.lock_watch import LOOKUP_S, LockWatch
from onethrone.plugins.leases.injector.lookups.catalog import LOOKUPS
from onethrone.plugins.leases.injector.lookups.command import CommandLookup
from onethrone.plugins.leases.injector.lookups.interface import Lookup, Streams

SEND_EVERY_S = 0.25
"""Seconds between two deliveries of the events to the injector's loop. They keep the time at which they happened."""
POLL_S = 0.01


class WatchThread:
    """Carries out the requests of `plugins.leases.injector.requests` for one host."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._events: collections.deque[tuple[dict[str, Any], int]] = collections.deque()
        self._loop = asyncio.new_event_loop()
        self._watch: LockWatch | None = None
        self._watching: asyncio.Task[None] | None = None
        self._proxy: LabProxy | None = None
        self._request: dict[str, Any] = {}

    def start(self, request: dict[str, Any]) -> Operation:
        """Handles `watch-locks`."""
        self._request = request
        threading.Thread(target=self._loop.run_forever, name="locks", daemon=True).start()
        self._keep_sending()
        return self._in_thread(self._start())

    def settle(self) -> Operation:
        """Handles `settle-locks`."""
        return self._in_thread(self._settle())

    def _in_thread(self, work: Coroutine[Any, Any, dict[str, Any]]) -> Operation:
        """Runs `work` in the thread, sends the events that it caused, and returns its result."""
        result = asyncio.run_coroutine_threadsafe(work, self._loop)
        while not result.done():
            yield POLL_S
        self._send_events()
        if error := result.exception():
            raise Refused("cannot watch the locks: %r" % error)
        return result.result()

    def _keep_sending(self) -> None:
        self._send_events()
        self._host.later(SEND_EVERY_S, self._keep_sending)

    def _send_events(self) -> None:
        while self._events:
            value, at_ns = self._events.popleft()
            self._host.notify("locks", host_time=at_ns, **value)

    # ---- in the thread -----------------------------------------------------------------------------------------------

    async def _start(self) -> dict[str, Any]:
        request = self._request
        lookup: Lookup
        if "command" in request:
            lookup = CommandLookup(request["command"])
        else:
            lookup = LOOKUPS[request["protocol"]](self._connect, request["environment"])
        watch = self._watch = LockWatch(lookup, request["lease_s"], lambda *event: self._events.append(event))
        self._watching = asyncio.ensure_future(watch.run())
        try:
            await asyncio.wait_for(watch.has_answered.wait(), 2 * LOOKUP_S)
        except asyncio.TimeoutError:  # it may require TLS, or a login that only the candidates know
            self._watching.cancel()
            return {"answering": False, "problem": watch.problem}
        proxy = LabProxy(request.get("port", 0), watch, self._host_at)
        if request.get("candidates") and await proxy.start():
            self._proxy, watch.sees_replies = proxy, True
            # Without the watch, nothing would notice that the server is back after a restart.
            self._watching.add_done_callback(lambda _: proxy.stop())
        return {"answering": True, "proxied": watch.sees_replies}

    async def _settle(self) -> dict[str, Any]:
        assert self._watch is not None
        assert self._watching is not None
        if self._watching.done() and not self._watching.cancelled():
            self._watching.result()  # raises what has ended it, if that was a mistake of ours
        await self._watch.report_now()
        self._watch.sees_replies = False
        if self._proxy:
            self._proxy.stop()
        return {"problem": self._watch.problem}

    async def _connect(self) -> Streams:
        address = self._host.rules.address_of(self._request["address"])
        if self._proxy:
            return await self._proxy.connect(address)
        return await asyncio.open_connection(address, self._request["port"])

    def _host_at(self, address: str) -> str:
        """Returns the candidate that has this address now, or ""."""
        homes = self._request["candidates"]
        return next((host for host, home in homes.items() if self._host.rules.address_of(home) == address), "")
