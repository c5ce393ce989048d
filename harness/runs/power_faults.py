"""Faults of whole hosts: who has power over them carries these out, and the host itself only notices afterwards.

Of a host that stands still, or is without power, no answer is expected (`Injector.away`).

The rules:

1.  One fault at a time holds a whole host.  A second one is refused.
2.  A server is held still, and all that it has reported is fetched, before its host loses its power.  So the history
    is complete: the server had nothing more to say.  The ends of its logs are fetched, too, and put back after the
    boot, so that the run can be replayed.
3.  A power cut is over when the host has booted anew, and the harness has started its injector and its server again.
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

BACK_S = 60.0
"""Maximum seconds for a thawed host to answer."""
LAST_WORDS_S = 15.0
"""Maximum seconds for all that a server has reported to come, before its host loses its power."""
_PAUSE = "pause"
"""What is done to a server first: the injector's word, and what holds the host until the power is cut."""


class PowerFaults:
    """Carries out the orders that are not for injectors."""

    def __init__(
        self,
        hosts: Cluster,
        injectors: Mapping[str, Injector],
        lease_s: float,
        died: Callable[[str], None],
        start_again: Callable[[str, str], None],
        ends_of_logs: Callable[[str], str] = lambda _: "",
    ) -> None:
        """`died(host)`: it has lost its power.

        `start_again(host, ends)`: it has it again; returns when its server runs.  `ends` are from `ends_of_logs(host)`.
        """
        self._power = PowerController(hosts.power_command, lease_s) if hosts.power_command is not None else None
        self._remotes = hosts.remotes
        self._boots: dict[str, str] = {}
        """By host without power: the id of its last boot."""
        self._injectors = injectors
        self._died = died
        self._start_again = start_again
        self._ends_of_logs = ends_of_logs
        self._ends: dict[str, str] = {}
        self._held: dict[str, tuple[str, str]] = {}
        """By host: the fault that holds it, and what that did to it."""

    def close(self) -> list[str]:
        """What is still frozen or without power is given back.  Returns what is not, and what to do, in sentences."""
        return self._power.close() if self._power is not None else []

    def send_all(self, orders: Mapping[str, Request]) -> dict[str, Answer]:
        """Each host its order; by host the answer."""
        with ThreadPoolExecutor(len(orders)) as pool:
            return dict(zip(orders, pool.map(self._carry_out, orders, orders.values()), strict=True))

    def _carry_out(self, host: str, order: Request) -> Answer:
        began = time.monotonic_ns()
        fault, do = order["fault"], order["do"]
        try:
            verified = self._give_back(host, fault) if do == "undo" else self._begin(host, fault, do)
        except HostError as error:
            unknown = isinstance(error, DeadlinePassed) or self._held.get(host, ("",))[0] == fault
            return Answer(False, error=error.message, unknown=unknown, began_ns=began, done_ns=began, host=host)
        return Answer(True, verified, began_ns=began, done_ns=time.monotonic_ns(), host=host)

    def _begin(self, host: str, fault: str, do: str) -> dict[str, Any]:
        assert self._power is not None
        holds = self._held.setdefault(host, (fault, do))
        if holds[0] != fault:
            raise HostError(host, f"{holds[0]} holds the whole host")
        if do == POWER_OFF:
            self._hear_last_words(host, fault)
        self._injectors[host].offline = True
        try:
            self._power.do(do, host)
        except HostError:
            with contextlib.suppress(HostError):  # nobody knows what it is: the fault counts as begun
                self._withdraw(host, fault, do)
            raise
        if do == POWER_OFF:
            self._died(host)
        return {"status": "frozen" if do == FREEZE else "off"}

    def _hear_last_words(self, host: str, fault: str) -> None:
        """Holds the server still, and fetches all that it has reported.  Raises HostError; then it runs on."""
        injector = self._injectors[host]
        self._held[host] = (fault, _PAUSE)
        try:
            self._boots[host] = boot_id(self._remotes[host])
            injector.request(_PAUSE, LAST_WORDS_S, fault=fault).expect()
            injector.drain(LAST_WORDS_S)
            self._ends[host] = self._ends_of_logs(host)
        except HostError:
            with contextlib.suppress(HostError):  # the fault's end tries it again
                self._let_go_on(host, fault)
            raise
        self._held[host] = (fault, POWER_OFF)

    def _let_go_on(self, host: str, fault: str) -> None:
        """The server goes on, and nothing holds its host any more.  Raises HostError."""
        self._injectors[host].request("undo", LAST_WORDS_S, fault=fault).expect()
        del self._held[host]

    def _withdraw(self, host: str, fault: str, do: str) -> None:
        """If the host runs on as before, its server does, too, and the fault never began.  Raises HostError."""
        assert self._power is not None
        same = do == FREEZE or boot_id(self._remotes[host]) == self._boots[host]
        if same and self._power.was_refused(do, host):
            self._injectors[host].offline = False
            self._let_go_on(host, fault)

    def _give_back(self, host: str, fault: str) -> dict[str, Any]:
        assert self._power is not None
        holder, did = self._held.get(host, ("", ""))
        if holder != fault:
            return {"not_in_force": True}
        if did == _PAUSE:
            self._let_go_on(host, fault)
            return {"status": "running"}
        injector = self._injectors[host]
        if did == FREEZE:
            ahead = injector.clock.ahead_ns()
            self._power.do(THAW, host)
            injector.offline = False
            self._answers(injector)
            verified = {"status": "running", "lost_ms": round((ahead - injector.clock.ahead_ns()) / 1e6, 3)}
        else:
            self._power.do(POWER_ON, host)
            self._start_again(host, self._ends.pop(host, ""))  # once: by a second try the server may have written
            now = boot_id(self._remotes[host])
            if now == self._boots[host]:
                raise HostError(host, "its kernel lives on: it never lost its power")
            verified = {"status": "running", "boot_id": now}
        del self._held[host]
        return verified

    def _answers(self, injector: Injector) -> None:
        """Raises DeadlinePassed when the host does not answer in time, HostError when it is lost."""
        until = time.monotonic() + BACK_S * injector.slowness
        while True:
            answer = injector.request("ping", 2.0)
            if answer.ok:
                return
            if injector.lost or time.monotonic() > until:
                answer.expect()
