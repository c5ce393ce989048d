"""A server in a Kubernetes pod: an attached server that only the kubelet can start.

A fault keeps the server down by holding the kubelet back (`pods.holds`). The end of the fault only
releases that hold. The kubelet may then back off for minutes, so the event `container-started` says when the server
really runs again.

    fault        kill ------------- undo
    server       |------- held -------|--- the kubelet's back-off ---| container-started
"""

from __future__ import annotations

import contextlib
import functools
import os
import signal
import time
from collections.abc import Generator
from typing import Any

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import DEFAULT_STOP_S
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.host_code import HostCode
from onethrone.nemesis.injector.network.addresses import check_book
from onethrone.nemesis.injector.server.process_tree import ProcessTree
from onethrone.nemesis.injector.server.processes import Operation
from onethrone.plugins.attach.injector.attached import POLL_S, AttachedServer, Task, attach, check_attached
from onethrone.plugins.kubernetes.injector.pods import containers, holds, logs
from onethrone.plugins.kubernetes.injector.pods.host_folders import HostPod

HOLD_S, RENEW_S = 15.0, 1.0
"""For how many seconds a hold outlasts this injector, and how often it is renewed."""
START_S = 3.0
"""How long the end of a fault waits for the kubelet to start the container, in seconds."""


class PodServer(AttachedServer):
    """The container that runs the server, in the pod behind this host."""

    needs_start_command = False
    find_period_s = 0.0
    _is_retired = False

    @functools.cached_property
    def _pod(self) -> HostPod:
        """The pod never changes, because its replacement gets a new injector."""
        return HostPod.current()

    def watch(self) -> Operation:
        """Monitors the container from now on. A replacement pod stays held until `start`. Raises Refused."""
        self._run_in_background(self._renew_hold())
        if not self._pod.is_replacement:
            return (yield from super().watch())
        if logs.has_started(self._pod.pod_id):
            raise Refused("the new pod started before Onethrone could observe it and apply the active faults")
        self._run_in_background(self._watch())
        return {"pid": None}

    def start(self) -> Operation:
        """Lets the kubelet start the container unless a fault keeps it down, and waits briefly for its process."""
        while time.monotonic() < self._last_lines_until:
            yield POLL_S
        if self.down:
            return {"pid": None, "held_down_by": sorted(self.down)}
        holds.release(self._pod.pod_id)
        until = time.monotonic() + START_S
        while self.proc is None and time.monotonic() < until and not (self.down or self._is_retired):
            yield POLL_S
        if self.proc is None:
            return {"pid": None, "waiting_for_kubelet": True}
        return {"pid": self.proc.pid, "paused": bool(self.paused)}

    def kill(self, how: str) -> Operation:
        """Holds the kubelet back, and then kills or stops the container."""
        self._hold()
        return (yield from super().kill(how))

    def _stop(self, proc: linux.Identity) -> Generator[float, None, None]:
        """Sends SIGTERM to the container's first process only, as the kubelet does, and waits for it to exit."""
        linux.send(proc, signal.SIGTERM)
        until = time.monotonic() + DEFAULT_STOP_S
        while linux.alive(proc) and time.monotonic() < until:
            yield POLL_S

    def expect_deletion(self, is_expected: bool) -> None:
        """Says whether a fault is about to delete the pod, so that the server's exit counts as requested."""
        self.requested_stop = "stop" if is_expected else ""

    def retire(self) -> Operation:
        """Lets the kubelet tear the pod down. Waits briefly, and returns whether the server is `gone`."""
        self._is_retired = True
        holds.release(self._pod.pod_id)
        until = time.monotonic() + START_S
        while time.monotonic() < (until if self.proc else self._last_lines_until):
            yield POLL_S
        return {"gone": self.proc is None}

    def release(self) -> bool:
        """Ends the hold and resumes the server, because the injector exits. Returns False on failure."""
        holds.release(self._pod.pod_id)
        return super().release()

    def watchdog_state(self) -> dict[str, Any]:
        """Returns what the watchdog needs to resume the server. It never has to start it, because holds expire."""
        state = super().watchdog_state()
        state.pop("find", None)
        return state

    def _hold(self) -> None:
        """Holds the kubelet back for HOLD_S, except from a deleted pod, which it could then not tear down."""
        if not self._is_retired:
            holds.hold(self._pod.pod_id, HOLD_S)

    def _renew_hold(self) -> Task:
        """Renews the hold for as long as a fault keeps the server down."""
        while True:
            yield RENEW_S
            if self.down:
                with contextlib.suppress(OSError):  # if the container starts, `_watch` kills it again
                    self._hold()

    def _find(self) -> Generator[float, None, bool]:
        """Returns True if the container is running, and reports a new start."""
        yield from ()
        self.reap()
        if self.proc is None and (proc := containers.first_process(self._pod.pod_id, self._pod.container)):
            if not os.path.samefile("/proc/%d/ns/net" % proc.pid, "/proc/self/ns/net"):
                self.notify("sandbox-changed")
            if (self.starts or self._pod.is_replacement) and not self.down:
                self.notify("container-started", pid=proc.pid)
            self.proc, self.tree, self.requested_stop = proc, ProcessTree(proc), ""
            self.starts += 1
        return self.proc is not None


def _attach(host: Host, request: dict[str, Any]) -> Operation:
    """Handles `attach` in place of the attach plug-in, because the server may be in a pod."""
    is_in_pod = check_attached(request.get("server")).get("in_pod")
    return (yield from attach(host, request, PodServer if is_in_pod else AttachedServer))


def _pod_server(host: Host, request: dict[str, Any]) -> PodServer:
    """Returns the server of a request that is only valid for pods. Raises Refused."""
    server = host.server(request)
    if not isinstance(server, PodServer):
        raise Refused("the server is not in a Kubernetes pod")
    return server


def _expect_deletion(host: Host, request: dict[str, Any]) -> Operation:
    """Handles `expect-deletion`: notes whether a fault is about to delete the server's pod."""
    yield from ()
    _pod_server(host, request).expect_deletion(bool(request.get("expected")))
    return {}


def _retire(host: Host, request: dict[str, Any]) -> Operation:
    """Handles `retire`: returns whether the server of a deleted pod is `gone`. If so, it removes our queues."""
    verified = yield from _pod_server(host, request).retire()
    if verified["gone"]:
        with contextlib.suppress(Refused):  # the network device may already have vanished with the pod
            host.queues.heal()
    return verified


def _follow(host: Host, request: dict[str, Any]) -> Operation:
    """Handles `follow`: switches the network faults to the current addresses in `book`."""
    yield from ()
    host.rules.is_routed = True
    host.rules.follow(check_book(request.get("book")))
    return {}


HOST_CODE = HostCode(
    requests={"attach": _attach, "expect-deletion": _expect_deletion, "retire": _retire, "follow": _follow}
)
