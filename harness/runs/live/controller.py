"""The controller of a live cluster: `python -P -m onethrone.harness.runs.live.controller PARENT_PID`.

It reads requests from its standard input, and answers on its standard output (`channel`). The first request is
`start`, which is answered when the cluster is ready. `close` and `interrupt` end the run, and have no answer. All other
requests call the methods of `LiveSession`.

The main thread executes the run, so a signal ends it as it ends any run. Each request is handled in its own thread.
"""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import sys
import threading
import time
from typing import Any

import msgspec

from onethrone import harness
from onethrone.harness import HarnessError, UsageError, WaitTimeout
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.options import Options
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs import run
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.runs.live.channel import HEARTBEAT_S, Channel, Message, encode_error
from onethrone.harness.runs.live.session import LiveSession
from onethrone.harness.runs.options import plan_of, results_of
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.reservation import reserved
from onethrone.harness.runs.scheduling.live_nemesis import LiveNemesis
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.progress import LOG, Progress
from onethrone.harness.workloads.workers import Workload

REQUESTS_END_S = 60.0
"""Seconds that the end of a run waits for the requests that are in progress."""
LAST_MESSAGE_S = 10.0
ORPHANED = "interrupted, because the test process has exited"


class _ForwardedProgress(Progress):
    """Sends progress messages to the test's process instead of printing them."""

    def __init__(self, channel: Channel) -> None:
        super().__init__(quiet=True)
        self._channel = channel

    def log(self, text: harness.Text, *, is_detail: bool = True) -> None:
        super().log(text)
        self._channel.send({"log": harness.Message(text).spelled(harness.as_keyword)}, optional=True)


class LiveController:
    """Executes a live cluster's run, and serves the requests that the test sends over the channel."""

    def __init__(self, channel: Channel, parent: int) -> None:
        self._channel = channel
        self._parent = parent
        self._progress = _ForwardedProgress(channel)
        self._start: queue.SimpleQueue[Message] = queue.SimpleQueue()
        self._start_id = 0
        self._session: LiveSession | None = None
        self._requests: set[threading.Thread] = set()
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._interruption = ""
        self._is_finishing = False
        """Whether the run is already ending, in which case interruptions are ignored."""

    def main(self) -> Message:
        """Waits for the `start` request and executes the run. Returns the final message: its outcome or error."""
        try:
            with signals.handled(signals.TERMINATING, signals.interrupt):
                for work in (self._receive, self._send_heartbeats):
                    threading.Thread(target=work, daemon=True).start()
                start = self._start.get()
                self._start_id = start["id"]
                outcome = self._execute(**start["arguments"])
        except KeyboardInterrupt as error:
            return {"error": encode_error(HarnessError(f"the cluster's controller was {error}"))}
        except Exception as error:  # noqa: BLE001 - the test's process raises it
            return {"error": encode_error(error)}
        failure = outcome.spelled_failure(harness.as_keyword)
        return {"folder": str(outcome.folder.path.absolute()), "failure": failure, "repair": outcome.repair}

    def _execute(self, options: Options, custom_code: Message, import_path: list[str]) -> RunOutcome:
        """Builds the plan from the test's options, reserves the hosts, and executes the run until it is closed."""
        # Last, so that the user's plug-ins are found, and none of the user's files hides a module that we need.
        sys.path += [folder for folder in import_path if folder not in sys.path]
        with contextlib.ExitStack() as resources:
            plan, notices = plan_of(options, resources)
            if (platform := platform_traits(plan)).provides_hosts:
                remedy = "Use `onethrone.run(plan=..., schedule=...)` instead."
                raise UsageError(f"a live cluster cannot run on {platform.title}", remedy=remedy)
            plan = _with_custom_code(plan, custom_code)
            _refuse_schedule(plan)
            for notice in notices:
                self._progress.log(notice)
            resources.enter_context(reserved(host_spec(plan.hosts), self._progress.log, self._parent))
            keep = bool(options.get("keep"))
            outcome = run.execute(plan, results_of(options).absolute(), self._progress, keep=keep, live=self._serve)
        if plan.guarantees and (self._interruption == ORPHANED or os.getppid() != self._parent):
            write_verdict(outcome.folder, self._progress, outcome.failure, plan.guarantees)
        return outcome

    def _serve(self, context: RunContext, nemesis: LiveNemesis, workload: Workload | None) -> None:
        """Serves the test's requests until it closes the cluster, or the run cannot continue."""
        try:
            with Endpoints(context.cluster, context.system) as endpoints:
                session = self._session = LiveSession(context, nemesis, workload, endpoints)
                try:
                    self._channel.send({"id": self._start_id, "value": session.facts()})
                    while not (
                        self._closed.wait(HEARTBEAT_S) or context.recorder.failed.is_set() or nemesis.not_undone
                    ):
                        pass
                finally:
                    self._end_requests(session, nemesis)
        except KeyboardInterrupt as error:
            raise KeyboardInterrupt(self._interruption or str(error)) from None
        finally:
            self._is_finishing = True

    def _end_requests(self, session: LiveSession, nemesis: LiveNemesis) -> None:
        """Stops accepting requests, interrupts those in progress, and waits up to REQUESTS_END_S for them."""
        with self._lock:
            session.closing.set()
            threads = list(self._requests)
        deadline = time.monotonic() + REQUESTS_END_S
        for thread in threads:
            while thread.is_alive() and time.monotonic() < deadline:
                nemesis.interrupt()
                thread.join(0.1)

    def _receive(self) -> None:
        """Reads and dispatches the test's requests. Interrupts the run when the test's end of the pipe closes."""
        for request in self._channel.receive():
            if request["do"] == "start":
                self._start.put(request)
            elif request["do"] == "close":
                self._closed.set()
            elif request["do"] == "interrupt":
                self._interrupt("interrupted")
            else:
                self._dispatch(request)
        self._interrupt(ORPHANED)

    def _send_heartbeats(self) -> None:
        """Sends heartbeats while the test's process lives, and then interrupts the run.

        The pipe alone cannot tell that the test has exited, because a fork of it may keep the pipe open.
        """
        while os.getppid() == self._parent:
            self._channel.send({}, optional=True)
            time.sleep(HEARTBEAT_S)
        self._interrupt(ORPHANED)

    def _interrupt(self, why: str) -> None:
        """Aborts the run by sending SIGTERM to the main thread, unless it is already interrupted or ending."""
        with self._lock:
            if not (self._interruption or self._is_finishing):
                self._interruption = why
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)

    def _dispatch(self, request: Message) -> None:
        """Starts a thread that answers the request, if the cluster is ready and not closing.

        Otherwise the request gets no answer, and its caller learns from the final message how the run ended.
        """
        with self._lock:
            if (session := self._session) is None or session.closing.is_set():
                return
            if request["do"] in ("fault", "random_faults"):
                session.expect(request["arguments"]["number"])
            thread = threading.Thread(target=self._answer, args=(session, request), daemon=True)
            self._requests.add(thread)
            thread.start()

    def _answer(self, session: LiveSession, request: Message) -> None:
        """Calls the session's method that the request names, and sends back its result or its error."""
        answer: dict[str, Any]
        try:
            answer = {"value": getattr(session, request["do"])(**request["arguments"])}
        except Exception as error:  # noqa: BLE001 - the test's process raises it
            if not isinstance(error, UsageError | HarnessError | WaitTimeout):
                LOG.exception("the request %r failed", request["do"])
            answer = {"error": encode_error(error, session.describe())}
        self._channel.send({"id": request["id"], **answer})
        with self._lock:
            self._requests.discard(threading.current_thread())


def _with_custom_code(plan: Plan, references: Message) -> Plan:
    """Returns the plan with references to the test's custom guarantees and workload, which run in the test."""
    if "guarantees" in references:
        plan = plan.replace(guarantees=tuple(references["guarantees"]) or None)
    if "workload" in references:
        plan = plan.replace(workload=msgspec.structs.replace(plan.workload, client=references["workload"]))
    return plan


def _refuse_schedule(plan: Plan) -> None:
    """Raises UsageError if the plan names a schedule, which a live cluster cannot use."""
    if plan.nemesis.schedule:
        raise UsageError(
            "a live cluster gets its faults from your test, so it cannot use a schedule",
            remedy="Omit the schedule, or pass it to `onethrone.run` instead.",
        )


def main(parent: int) -> None:
    """Runs the controller for the test process with the PID `parent`, over standard input and output."""
    # Move the channel off stdin and stdout, so that nothing else in this process or its children can touch it.
    channel = Channel(os.dup(0), os.dup(1))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    # Reset the signal handling that was inherited from the test's process.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for number in signals.TERMINATING:
        signal.signal(number, lambda *_: None)
    channel.send({"ended": LiveController(channel, parent).main()})
    channel.close(LAST_MESSAGE_S)


if __name__ == "__main__":
    main(int(sys.argv[1]))
