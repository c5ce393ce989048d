"""Faults of whole hosts (freeze and power cut), which the power command applies from outside the host.

No answer is expected from a host that is frozen or powered off (`Injector.offline`).

1.  A host can have only one such fault at a time. A second one is refused.
2.  Before a host loses power, its server is paused and all of its reports are fetched, so that the history is complete.
    The ends of its logs are fetched too, and restored after the boot, so that the run can be replayed.
3.  A power cut is over when the host has booted, and Onethrone has restarted its injector and its server.
4.  A refused fault leaves everything as it was.
5.  The evidence for a freeze is the time that the host's clock lost (`lost_ms`). For a power cut it is a new `boot_id`.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from onethrone.harness import DeadlinePassed, HostError
from onethrone.harness.hosts.injector_client import Injector, InjectorAnswer
from onethrone.harness.hosts.power_command.client import FREEZE, POWER_OFF, POWER_ON, THAW, PowerController
from onethrone.harness.hosts.reboots import boot_id
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.nemesis.faults import Request

THAW_DEADLINE_S = 60.0
"""Maximum seconds for a thawed host to answer."""
DRAIN_DEADLINE_S = 15.0
"""Maximum seconds to wait for a server's remaining reports before its host loses power."""
_PAUSE = "pause"
"""The injector request that pauses a server before a power cut, and the host's state until the power is off."""


class PowerFaults:
    """Freezes hosts and cuts their power with the power command, and undoes these faults."""

    def __init__(
        self,
        cluster: ConnectedHosts,
        injectors: Mapping[str, Injector],
        heal_after_s: float,
        on_power_loss: Callable[[str], None],
        reboot: Callable[[str, str], None],
        read_log_tails: Callable[[str], str] = lambda _: "",
    ) -> None:
        """Sets up the power command, if the cluster has one.

        Args:
            on_power_loss: Called with a host after it has lost power.
            reboot: Called with a host and its log tails once it has power again. Must return when its server is
                running.
            read_log_tails: Fetches the ends of a host's logs before a power cut.
        """
        self._power = (
            PowerController(cluster.power_command, heal_after_s) if cluster.power_command is not None else None
        )
        self._remotes = cluster.remotes
        self._boot_ids: dict[str, str] = {}
        """For each host whose power was cut, its boot ID from before the power cut."""
        self._injectors = injectors
        self._on_power_loss = on_power_loss
        self._reboot = reboot
        self._read_log_tails = read_log_tails
        self._log_tails: dict[str, str] = {}
        self._held: dict[str, tuple[str, str]] = {}
        """For each host with an active fault, the fault's ID and the last action applied to the host."""

    def close(self) -> list[str]:
        """Thaws and powers on every host. Returns a message, with advice, for anything that could not be undone."""
        return self._power.close() if self._power is not None else []

    def send_all(self, requests: Mapping[str, Request]) -> dict[str, InjectorAnswer]:
        """Applies each host's request concurrently, and returns the answers by host."""
        with ThreadPoolExecutor(len(requests)) as pool:
            return dict(zip(requests, pool.map(self._apply, requests, requests.values()), strict=True))

    def _apply(self, host: str, request: Request) -> InjectorAnswer:
        """Starts or undoes a fault on one host. A HostError is returned as a failed answer."""
        began_ns = time.monotonic_ns()
        fault, action = request["fault"], request["do"]
        try:
            verified = self._undo(host, fault) if action == "undo" else self._start(host, fault, action)
        except HostError as error:
            unknown = isinstance(error, DeadlinePassed) or self._held.get(host, ("",))[0] == fault
            return InjectorAnswer(
                False, error=error.message, unknown=unknown, began_ns=began_ns, done_ns=began_ns, host=host
            )
        return InjectorAnswer(True, verified, began_ns=began_ns, done_ns=time.monotonic_ns(), host=host)

    def _start(self, host: str, fault: str, action: str) -> dict[str, Any]:
        """Freezes or powers off the host, as `action` says, and returns the evidence. Raises HostError."""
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
            with contextlib.suppress(HostError):  # the host's state is unknown, so the fault counts as started
                self._withdraw(host, fault, action)
            raise
        if action == POWER_OFF:
            self._on_power_loss(host)
        return {"status": "frozen" if action == FREEZE else "off"}

    def _pause_and_drain(self, host: str, fault: str) -> None:
        """Pauses the server, and fetches its last reports and log tails. On HostError, resumes it and re-raises."""
        injector = self._injectors[host]
        self._held[host] = (fault, _PAUSE)
        try:
            self._boot_ids[host] = boot_id(self._remotes[host])
            injector.request(_PAUSE, DRAIN_DEADLINE_S, fault=fault).expect()
            injector.drain(DRAIN_DEADLINE_S)
            self._log_tails[host] = self._read_log_tails(host)
        except HostError:
            with contextlib.suppress(HostError):  # this is retried when the fault ends
                self._resume(host, fault)
            raise
        self._held[host] = (fault, POWER_OFF)

    def _resume(self, host: str, fault: str) -> None:
        """Resumes the host's server, and marks the host as free of this fault. Raises HostError."""
        self._injectors[host].request("undo", DRAIN_DEADLINE_S, fault=fault).expect()
        del self._held[host]

    def _withdraw(self, host: str, fault: str, action: str) -> None:
        """Rolls back a failed power action if it was refused and left the host running as before. Raises HostError."""
        assert self._power is not None
        same = action == FREEZE or boot_id(self._remotes[host]) == self._boot_ids[host]
        if same and self._power.was_refused(action, host):
            self._injectors[host].offline = False
            self._resume(host, fault)

    def _undo(self, host: str, fault: str) -> dict[str, Any]:
        """Resumes, thaws or powers on the host to end `fault`, and returns the evidence. Raises HostError."""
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
            # Restore the log tails only once, because the server may have logged more before a retry.
            self._reboot(host, self._log_tails.pop(host, ""))
            now = boot_id(self._remotes[host])
            if now == self._boot_ids[host]:
                raise HostError(host, "the host did not reboot, so it never lost power")
            verified = {"status": "running", "boot_id": now}
        del self._held[host]
        return verified

    def _await_answer(self, injector: Injector) -> None:
        """Pings a thawed host until it answers. Raises DeadlinePassed on timeout, and HostError if the host is lost."""
        until = time.monotonic() + THAW_DEADLINE_S * injector.slowness
        while True:
            answer = injector.request("ping", 2.0)
            if answer.ok:
                return
            if injector.lost or time.monotonic() > until:
                answer.expect()
