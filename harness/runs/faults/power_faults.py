"""Faults of whole hosts (freeze, power cut): the power command applies them, and the host notices only afterwards.

No answer is expected from a host that is frozen or powered off (`Injector.offline`).

The rules:

1.  One fault at a time holds a whole host.  A second one is refused.
2.  A server is paused, and all that it has reported is fetched, before its host loses its power.  So the history
    is complete: the server had nothing more to say.  The ends of its logs are fetched, too, and put back after the
    boot, so that the run can be replayed.
3.  A power cut is over when the host has booted again, and the harness has started its injector and its server again.
4.  A refusal leaves everything as it was.
5.  What a host lost is the evidence: the time that passed without its clock (`lost_ms`), or the life of its kernel
    (`boot_id`).
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from onethrone.harness import DeadlinePassed, HostError
from onethrone.harness.hosts.injector_client import Answer, Injector
from onethrone.harness.hosts.power_command.client import FREEZE, POWER_OFF, POWER_ON, THAW, PowerController
from onethrone.harness.hosts.reboots import boot_id
from onethrone.harness.runs.cluster import Cluster
from onethrone.nemesis.faults import Request

THAW_DEADLINE_S = 60.0
"""Maximum seconds for a thawed host to answer."""
DRAIN_DEADLINE_S = 15.0
"""Maximum seconds for all that a server has reported to come, before its host loses its power."""
_PAUSE = "pause"
"""What is done to a server first: the injector's word, and what holds the host until the power is cut."""


class PowerFaults:
    """Applies the requests that are for the power command, not for injectors."""

    def __init__(
        self,
        cluster: Cluster,
        injectors: Mapping[str, Injector],
        heal_after_s: float,
        on_power_loss: Callable[[str], None],
        reboot: Callable[[str, str], None],
        read_log_tails: Callable[[str], str] = lambda _: "",
    ) -> None:
        """`on_power_loss(host)`: it has lost its power.

        `reboot(host, tails)`: it has power again; returns when its server runs.
        `tails` are from `read_log_tails(host)`.
        """
        self._power = (
            PowerController(cluster.power_command, heal_after_s) if cluster.power_command is not None else None
        )
        self._remotes = cluster.remotes
        self._boot_ids: dict[str, str] = {}
        """By host without power: the id of its last boot."""
        self._injectors = injectors
        self._on_power_loss = on_power_loss
        self._reboot = reboot
        self._read_log_tails = read_log_tails
        self._log_tails: dict[str, str] = {}
        self._held: dict[str, tuple[str, str]] = {}
        """By host: the fault that holds it, and what that did to it."""

    def close(self) -> list[str]:
        """Thaw and power on every host.  Returns what could not be undone, and what to do about it."""
        return self._power.close() if self._power is not None else []

    def send_all(self, requests: Mapping[str, Request]) -> dict[str, Answer]:
        """Apply each host's request.  Returns the answers by host."""
        with ThreadPoolExecutor(len(requests)) as pool:
            return dict(zip(requests, pool.map(self._apply, requests, requests.values()), strict=True))

    def _apply(self, host: str, request: Request) -> Answer:
        began_ns = time.monotonic_ns()
        fault, action = request["fault"], request["do"]
        try:
            verified = self._undo(host, fault) if action == "undo" else self._start(host, fault, action)
        except HostError as error:
            unknown = isinstance(error, DeadlinePassed) or self._held.get(host, ("",))[0] == fault
            return Answer(False, error=error.message, unknown=unknown, began_ns=began_ns, done_ns=began_ns, host=host)
        return Answer(True, verified, began_ns=began_ns, done_ns=time.monotonic_ns(), host=host)

    def _start(self, host: str, fault: str, action: str) -> dict[str, Any]:
        assert self._power is not None
        holds = self._held.setdefault(host, (fault, action))
        if holds[0] != fault:
            raise HostError(host, f"the host is already frozen or powered off by {holds[0]}")
        if action == POWER_OFF:
            self._pause_and_drain(host, fault)
        self._injectors[host].offline = True
        try:
            self._power.do(action, host)
        except HostError:
            with contextlib.suppress(HostError):  # nobody knows what it is: the fault counts as begun
                self._withdraw(host, fault, action)
            raise
        if action == POWER_OFF:
            self._on_power_loss(host)
        return {"status": "frozen" if action == FREEZE else "off"}

    def _pause_and_drain(self, host: str, fault: str) -> None:
        """Pauses the server, and fetches all that it has reported.  Raises HostError; then it runs on."""
        injector = self._injectors[host]
        self._held[host] = (fault, _PAUSE)
        try:
            self._boot_ids[host] = boot_id(self._remotes[host])
            injector.request(_PAUSE, DRAIN_DEADLINE_S, fault=fault).expect()
            injector.drain(DRAIN_DEADLINE_S)
            self._log_tails[host] = self._read_log_tails(host)
        except HostError:
            with contextlib.suppress(HostError):  # the fault's end tries it again
                self._resume(host, fault)
            raise
        self._held[host] = (fault, POWER_OFF)

    def _resume(self, host: str, fault: str) -> None:
        """The server goes on, and nothing holds its host any more.  Raises HostError."""
        self._injectors[host].request("undo", DRAIN_DEADLINE_S, fault=fault).expect()
        del self._held[host]

    def _withdraw(self, host: str, fault: str, action: str) -> None:
        """If the host runs on as before, its server does, too, and the fault never began.  Raises HostError."""
        assert self._power is not None
        same = action == FREEZE or boot_id(self._remotes[host]) == self._boot_ids[host]
        if same and self._power.was_refused(action, host):
            self._injectors[host].offline = False
            self._resume(host, fault)

    def _undo(self, host: str, fault: str) -> dict[str, Any]:
        assert self._power is not None
        holder, last_action = self._held.get(host, ("", ""))
        if holder != fault:
            return {"not_in_force": True}
        if last_action == _PAUSE:
            self._resume(host, fault)
            return {"status": "running"}
        injector = self._injectors[host]
        if last_action == FREEZE:
            ahead = injector.clock.ahead_ns()
            self._power.do(THAW, host)
            injector.offline = False
            self._await_answer(injector)
            verified = {"status": "running", "lost_ms": round((ahead - injector.clock.ahead_ns()) / 1e6, 3)}
        else:
            self._power.do(POWER_ON, host)
            self._reboot(host, self._log_tails.pop(host, ""))  # once: by a second try the server may have written
            now = boot_id(self._remotes[host])
            if now == self._boot_ids[host]:
                raise HostError(host, "the host did not reboot, so it never lost power")
            verified = {"status": "running", "boot_id": now}
        del self._held[host]
        return verified

    def _await_answer(self, injector: Injector) -> None:
        """Raises DeadlinePassed when the host does not answer in time, HostError when it is lost."""
        until = time.monotonic() + THAW_DEADLINE_S * injector.slowness
        while True:
            answer = injector.request("ping", 2.0)
            if answer.ok:
                return
            if injector.lost or time.monotonic() > until:
                answer.expect()
