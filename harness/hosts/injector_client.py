"""The controller's side of one host's injector: a daemon on the host, reached through one SSH channel.

    injector = Injector(remote, "/run/onethrone", heal_after_s=30, on_lines=..., on_event=...)
    injector.start(build("onethrone.nemesis.injector"))
    injector.request("start", server={...}).expect()

The model.  An `Injector` has a channel to its host's daemon (see `nemesis.injector` for the protocol), a thread that
reads it, and a table of requests that are not answered yet.  The stamps of all messages go into a `HostClock` and a
`WallClock`, which map the host's times to ours.  Log lines and events go to a second thread, in their order, so that a
reply never waits for a flood of log lines to be parsed.

The rules:

1.  A request has an id and a deadline.  When the channel breaks it is sent again, under the same id, on the next one;
    the host does it once.  What is not answered in time is *unknown*, never done and never not done.
2.  A channel that breaks or stays silent is replaced.  The streams resume at the offset that was reached, the
    events at their number: nothing is lost and nothing comes twice.  When that fails for twice `heal_after_s`, the
    host has healed itself and is *lost*: every request to it fails at once.
3.  Nothing counts as received before it was used, and nothing that fails here is ignored: whatever else
    ends either thread makes the host lost, with the reason.
4.  A request normally returns after the lines and events that preceded its reply were delivered.  It waits for that no
    longer than `CATCH_UP_S`.  A caller that depends on that order must call `catch_up` or `drain`.
"""

from __future__ import annotations

import itertools
import json
import logging
import shlex
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from onethrone.harness import DeadlinePassed, HostError, describe_unexpected
from onethrone.harness.common import signals
from onethrone.harness.hosts.delivery_queue import DeliveryQueue
from onethrone.harness.hosts.host_clock import HostClock, TimeUnknown, WallClock
from onethrone.harness.hosts.reboots import BootClock
from onethrone.harness.hosts.ssh.process import RemoteProcess
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.nemesis.injector.deadlines import DeadlineScale
from onethrone.nemesis.injector.relay import NO_INJECTOR

LOG = logging.getLogger(__name__)

Line = str | dict[str, str]
"""A line, or what its host reports about one that is not text: `line`, its beginning, and `reason`."""
OnLines = Callable[[str, str, list[Line]], None]
OnEvent = Callable[[str, dict[str, Any]], None]

ARCHIVE = "onethrone-injector.pyz"
"""The injector's program, in its own folder on a host."""
STALLED = "stalled"
"""An event that we derive from the host's clock, since the host cannot notice it: a `Stall`."""
HEARTBEAT_S = 0.5
SEND_DEADLINE_S = 2.0
CATCH_UP_S = 1.0
"""Maximum seconds that a reply waits for the lines and events before it to be delivered."""
CLOSE_S = 20.0
"""Maximum seconds that `close` waits for each of the two threads."""


@dataclass(frozen=True)
class Answer:
    """What a host answered to a request.  `began_ns` and `done_ns` are on the controller's monotonic clock."""

    ok: bool
    verified: dict[str, Any] = field(default_factory=dict)
    error: str = ""
    unknown: bool = False
    """The outcome is unknown: the host did not answer in time, or does not know either."""
    began_ns: int = 0
    done_ns: int = 0
    time_error_ns: int = 0
    host: str = ""

    def expect(self) -> dict[str, Any]:
        """Return what was verified.  Raises HostError if the request failed, DeadlinePassed if its outcome is
        unknown."""
        if self.unknown:
            raise DeadlinePassed(self.host, self.error)
        if not self.ok:
            raise HostError(self.host, self.error)
        return self.verified


class _Pending:
    """A request that is under way."""

    def __init__(self, number: int, do: str, line: bytes) -> None:
        self.number = number
        self.do = do
        self.line = line
        self.sent_ns = 0
        """When it was sent first."""
        self.attempts = 0
        self.answer: Answer | None = None
        self.answered = threading.Event()
        self.any_answered: threading.Event | None = None
        """Set with `answered`, for a caller that waits for one of several."""
        self.deliveries_before = 0
        """How many deliveries had been queued when the answer came."""
        self.answered_at = 0.0
        """When the answer came, by `time.monotonic`."""

    def settle(self, answer: Answer) -> None:
        self.answer = answer
        self.answered.set()
        if self.any_answered is not None:
            self.any_answered.set()


class Injector:
    """One host's injector.  Threads may share it."""

    def __init__(
        self,
        remote: Remote,
        directory: str,
        *,
        heal_after_s: float = 30.0,
        privilege: str = "",
        on_lines: OnLines | None = None,
        on_event: OnEvent | None = None,
    ) -> None:
        """`privilege` is what a command begins with to run as root: "" or "sudo -n ".

        `on_lines(host, stream, lines)` and `on_event(host, event)` are called in order, by one background thread.  If
        one raises, the host is lost.
        """
        self.host = remote.name
        self.slowness, self._deadlines = remote.slowness, DeadlineScale(remote.slowness, heal_after_s)
        self.clock = HostClock()
        self.wall_clock = WallClock()
        self.lines_offset = 0
        """The byte of their file at which the lines that are being delivered begin."""
        self.lines_window_ns = (0, 0)
        """When the lines that are being delivered had not appeared in their file yet, and when they had; by the host's
        monotonic clock, in nanoseconds."""
        self.lost = ""
        """Why the host was given up; empty if it was not."""
        self.received: dict[str, int] = {}
        """By stream: how many lines came and were used."""
        self.offline = False
        """A fault has frozen its host, or cut its power.  However long that lasts, no message is
        expected and no channel to it is made: the connection belongs to whoever brings the host back."""
        self.boot_clock = BootClock()
        self._lost_lines: dict[str, int] = {}
        """By stream: how many lines came that are no longer in the file."""
        self._remote = remote
        self._heal_after_s = heal_after_s
        self._directory = directory
        self._archive = f"{directory}/{ARCHIVE}"
        # sudo keeps nothing of the environment, and the injector has to know what never to cut.
        keep_env = 'env SSH_CONNECTION="$SSH_CONNECTION" ' if privilege else ""
        self._command = f"{privilege}{keep_env}python3 {shlex.quote(self._archive)}"
        self._on_lines = on_lines
        self._on_event = on_event
        self._lock = threading.Lock()
        # Ids rise over controllers too, so that a daemon never takes a request for one of the last controller's.
        self._ids = itertools.count(time.time_ns() // 1000)
        self._pending: dict[int, _Pending] = {}
        self._pings: deque[int] = deque()
        self._streams: dict[str, tuple[str, int]] = {}
        """By stream: its path, and the offset up to which it was received."""
        self._processed: dict[str, int] = {}
        """By stream: the offset up to which it was delivered."""
        self._deliveries = DeliveryQueue(f"injector-{self.host}-deliveries", self._on_failure)
        self._next_event = 0
        self._process: RemoteProcess | None = None
        self._reader: threading.Thread | None = None
        self._last_message_ns = 0
        self._attach_s = min(15.0, max(2.0, heal_after_s / 2))
        """Maximum seconds for a new channel.  It grows with the time that the first one took."""
        self._closing = threading.Event()

    # ---- lifecycle --------------------------------------------------------------------------------------------------

    def start(self, archive: bytes, deadline_s: float = 30.0) -> None:
        """Put the program on the host, start its daemon, and attach to it.  Raises HostError."""
        self._serve(archive, deadline_s)
        began = time.monotonic()
        self._attach(deadline_s * self.slowness)
        self._attach_s = max(self._attach_s, 3 * (time.monotonic() - began))
        self._reader = threading.Thread(target=self._read, name=f"injector-{self.host}", daemon=True)
        self._reader.start()
        for _ in range(3):
            self.request("ping", deadline_s).expect()

    def _serve(self, archive: bytes, deadline_s: float) -> None:
        self._remote.put(archive, self._archive, 0o644, deadline_s=deadline_s)
        serve = f"{self._command} serve --dir {shlex.quote(self._directory)} --heal-after {self._heal_after_s:g}"
        try:
            self._remote.run(f"{serve} --slowness {self.slowness:g}", deadline_s=deadline_s, idempotent=True)
        except HostError as error:
            if error.status is None or not error.output:
                raise
            raise HostError(
                self.host, f"the fault injector did not start: {error.output}", status=error.status
            ) from None

    def restart(self, archive: bytes, streams: Mapping[str, tuple[int, int]], deadline_s: float = 60.0) -> None:
        """The host rebooted while it was `offline`: start a new daemon there, and attach to it.

        `streams`: how many whole lines each file still has, and their bytes.  Raises HostError.
        """
        self.catch_up(deadline_s)  # what is still queued has the times of the previous boot
        with self._lock:
            process, self._next_event = self._process, 0
            self.boot_clock.booted()
            self.clock, self.wall_clock = HostClock(), WallClock()
            for stream, (lines, size) in streams.items():
                self._streams[stream] = (self._streams[stream][0], size)
                self._processed[stream] = size
                self._lost_lines[stream] = self.received.get(stream, 0) - lines
        if process is not None:
            process.close()
        self._serve(archive, deadline_s)
        self.offline = False  # so the thread that reads makes the channel
        deadline_s *= self.slowness
        until = time.monotonic() + deadline_s
        while not self.request("ping", 2.0).ok:
            if self.lost or time.monotonic() > until:
                raise HostError(
                    self.host, self.lost or f"the restarted fault injector did not answer within {deadline_s:g} s"
                )

    def close(self) -> None:
        """Close the channel.  The daemon heals the host after `heal_after_s`."""
        self._closing.set()
        process = self._process
        if process is not None:
            process.close()
        if self._reader is not None and self._reader is not threading.current_thread():
            self._reader.join(timeout=CLOSE_S)
        self._deliveries.wait_for(self._deliveries.added, CLOSE_S)
        self.give_up("the controller has disconnected")

    def shutdown(self, deadline_s: float = 30.0) -> Answer:
        """Undo every fault, stop the servers, and end the daemon."""
        answer = self.request("shutdown", deadline_s)
        self.close()
        return answer

    # ---- requests --------------------------------------------------------------------------------------------------

    def request(self, do: str, deadline_s: float = 10.0, **fields: Any) -> Answer:
        """Send a request, and wait for the answer at most `deadline_s` times the host's slowness."""
        pending = self.prepare({"do": do, **fields})
        self.send(pending)
        return self.wait(pending, time.monotonic() + deadline_s * self.slowness)

    def prepare(self, request: Mapping[str, Any], at_ns: int | None = None) -> _Pending:
        """Build a request without sending it.  `at_ns`: the host waits until this instant of our clock."""
        number = next(self._ids)
        record: dict[str, Any] = {"id": number, **request}
        if at_ns is not None and self.clock.known:
            record["at"] = self.clock.to_host_time(at_ns) - self.boot_clock.shift_ns
        return _Pending(number, request["do"], json.dumps(record).encode())

    def send(self, pending: _Pending) -> None:
        """Never raises: what cannot be sent now is sent again when there is a channel again."""
        with self._lock:
            if self.lost:
                pending.settle(Answer(False, error=self.lost, host=self.host))
                return
            self._pending[pending.number] = pending
            process = self._process
        self._transmit(process, pending)

    def wait(self, pending: _Pending, until: float) -> Answer:
        """Wait for the answer until `until` (time.monotonic(), s).  After that, return one with an unknown outcome."""
        any(pending.answered.wait(slice_s) for slice_s in signals.slices(until - time.monotonic()))
        with self._lock:
            self._pending.pop(pending.number, None)
        self._deliveries.wait_for(pending.deliveries_before, pending.answered_at + CATCH_UP_S - time.monotonic())
        reason = f'the request "{pending.do}" timed out'
        return pending.answer or Answer(False, error=reason, unknown=True, host=self.host)

    def ping(self) -> None:
        """Send a heartbeat; its answer is read whenever it comes, or never."""
        with self._lock:
            process = self._process
            if process is None:
                return
            pending = self.prepare({"do": "ping", "processed": self._processed})
            self._pings.append(pending.number)
            self._pending[pending.number] = pending
            if len(self._pings) > 4:
                self._pending.pop(self._pings.popleft(), None)
        self._transmit(process, pending)

    # ---- streams -----------------------------------------------------------------------------------------------------

    def tail(self, stream: str, path: str, offset: int = 0, deadline_s: float = 10.0) -> None:
        """Pass to `on_lines` every line of the host's file from `offset` on, as it grows."""
        with self._lock:
            self._streams[stream] = (path, offset)
            self._processed[stream] = offset
            self.received.setdefault(stream, 0)
        self.request("tail", deadline_s, stream=stream, path=path, offset=offset).expect()

    def catch_up(self, deadline_s: float) -> None:
        """Wait until the lines and events that were received so far have been delivered.  Raises HostError."""
        count = self._deliveries.added
        slices_s = signals.slices(deadline_s * self.slowness)
        if not any(self._deliveries.wait_for(count, slice_s) for slice_s in slices_s):
            problem = "the controller cannot parse the server's log as fast as it grows; make the server log less"
            raise DeadlinePassed(self.host, problem)

    def drain(self, deadline_s: float = 30.0, shutdown_ns: int | None = None) -> dict[str, dict[str, int]]:
        """By stream: how many lines the file holds ("sent") and how many came ("received"), after all that were there.

        A last line without an end is one, too, unless it began after `shutdown_ns`, by our `time.monotonic_ns`:
        a signal of ours has torn that one.  Raises HostError.
        """
        counts, began = {}, time.monotonic()
        summaries = self.request("drain", deadline_s).expect()["streams"]
        self.catch_up(max(CATCH_UP_S, deadline_s - (time.monotonic() - began) / self.slowness))
        if self.lost:
            raise HostError(self.host, self.lost)
        for stream, summary in summaries.items():
            is_lost = summary["rest"] and not self._is_after(summary["whole_at"], shutdown_ns)
            rest = [summary["rest"]] if is_lost else []
            if rest:
                self._deliver(stream, rest)
            sent = summary["lines"] + len(rest) + self._lost_lines.get(stream, 0)
            counts[stream] = {"sent": sent, "received": self.received.get(stream, 0)}
        return counts

    def _is_after(self, host_ns: int, controller_ns: int | None) -> bool:
        """Whether a time of the host's is surely after one of ours."""
        with suppress(TimeUnknown):
            at_ns, error_ns = self.clock.to_controller_time(host_ns)
            return controller_ns is not None and at_ns - error_ns > controller_ns
        return False

    # ---- the channel -------------------------------------------------------------------------------------------------

    def _transmit(self, process: RemoteProcess | None, pending: _Pending) -> None:
        if process is None:
            return
        pending.attempts += 1
        pending.sent_ns = pending.sent_ns or time.monotonic_ns()
        try:
            process.send_line(pending.line, self._deadlines.blocking(SEND_DEADLINE_S))
        except HostError as error:
            LOG.info("%s: a request is waiting for the SSH channel to reconnect: %s", self.host, error)
            process.close()

    def _attach(self, deadline_s: float) -> None:
        """A new channel, streams and events resumed, unanswered requests sent again.  Raises HostError."""
        until = time.monotonic() + deadline_s
        process = self._remote.spawn(
            f"exec {self._command} attach --dir {shlex.quote(self._directory)}", deadline_s=deadline_s
        )
        # The ping makes the host's clock known before its events come.
        ping, hello = self.prepare({"do": "ping"}), self.prepare({"do": "hello", "events_from": self._next_event})
        try:
            for request in (ping, hello):
                with self._lock:
                    self._pending[request.number] = request
                request.sent_ns, request.attempts = time.monotonic_ns(), 1
                process.send_line(request.line, deadline_s)
            while not hello.answered.is_set():
                line = process.read_line(max(0.001, until - time.monotonic()))
                if line is None:
                    raise HostError(self.host, f"cannot reach the fault injector: {process.stderr or 'it has exited'}")
                self._on_message(line)
            if hello.answer is not None:
                hello.answer.expect()
            with self._lock:
                streams = dict(self._streams)
                waiting = [self._pending[number] for number in sorted(self._pending)]
                self._process = process
            for stream, (path, offset) in streams.items():
                self._transmit(process, self.prepare({"do": "tail", "stream": stream, "path": path, "offset": offset}))
            for pending in waiting:
                self._transmit(process, pending)
        except BaseException as error:  # Ctrl-C, too: the channel is half open
            if type(error) is HostError and not process.alive:
                with suppress(HostError):
                    error.status = process.wait(HEARTBEAT_S)
            process.close()
            with self._lock:  # they are of this channel alone
                self._pending.pop(ping.number, None)
                self._pending.pop(hello.number, None)
            raise

    def _read(self) -> None:
        """The reader thread.  If it fails, the host is lost."""
        try:
            self._read_loop()
        except Exception as error:  # noqa: BLE001 - it is logged, and reported as the loss of the host
            self._on_failure(error)

    def _on_failure(self, error: Exception) -> None:
        LOG.error("%s: cannot read the injector's messages", self.host, exc_info=error)
        self.give_up(f"the controller can no longer read the injector's messages: {describe_unexpected(error)}")

    def _read_loop(self) -> None:
        silent_ns = int(self._deadlines.blocking(max(4 * HEARTBEAT_S, min(10.0, self._heal_after_s / 3))) * 1e9)
        while not self._closing.is_set() and not self.lost:
            process = self._process
            line: bytes | None = None
            try:
                if process is not None:
                    line = process.read_line(0.5)
                if line is not None:
                    self._on_message(line)
            except DeadlinePassed:
                if self.offline:
                    self._last_message_ns = time.monotonic_ns()
                if time.monotonic_ns() - self._last_message_ns < silent_ns:
                    continue
                LOG.warning("%s: nothing was received for %.1f s", self.host, silent_ns / 1e9)
                line = None
            except HostError as error:
                LOG.warning("%s", error)
                line = None
            if line is None and not self._reconnect(process):
                return

    def _reconnect(self, process: RemoteProcess | None) -> bool:
        """Open a new channel.  Returns False if we are closing, or the host is lost."""
        until = time.monotonic() + 2 * self._heal_after_s
        pause_s, login_s = 0.05, self._deadlines.blocking(self._remote.connect_deadline_s)
        silent = process is not None and time.monotonic_ns() - self._last_message_ns > 1e9
        while not self._closing.is_set() and not self.lost:
            if self.offline:
                self._drop_channel()
                silent, until = False, time.monotonic() + 2 * self._heal_after_s
                self._closing.wait(pause_s)
                continue
            try:
                if silent and self._remote.revives(self._process, login_s):  # heartbeats keep the faults meanwhile
                    return True
                self._drop_channel()
                self._attach(self._attach_s)
            except HostError as error:
                LOG.warning("%s", error)
                silent = isinstance(error, DeadlinePassed)
                if time.monotonic() > until or error.status == NO_INJECTOR:
                    self.give_up(error.message)
                    return False
                self._closing.wait(pause_s)
                pause_s = min(1.0, 2 * pause_s)
            else:
                LOG.warning("%s: reconnected to the injector", self.host)
                return True
        return False

    def _drop_channel(self) -> None:
        with self._lock:
            process, self._process = self._process, None
        if process is not None:
            process.close()

    def give_up(self, reason: str) -> None:
        """The host is lost from now on; the first reason counts, and is reported.  Any thread may call this."""
        with self._lock:
            reported = self._closing.is_set() or bool(self.lost)
            self.lost = self.lost or reason
            pending, self._pending = list(self._pending.values()), {}
        self._drop_channel()
        for waiter in pending:
            waiter.settle(Answer(False, error=reason, unknown=True, host=self.host))
        if not reported and self._on_event is not None:
            self._on_event(self.host, {"event": "lost", "reason": reason})
        self._deliveries.close()

    # ---- messages ----------------------------------------------------------------------------------------------------

    def _on_message(self, line: bytes) -> None:
        received = self._last_message_ns = time.monotonic_ns()
        try:
            message = json.loads(line)
        except (ValueError, RecursionError):
            message = None
        if not isinstance(message, dict):  # python3's own start may print; a message that is lost leaves a gap
            LOG.error("%s: the injector sent a line that is not a message: %r", self.host, line[:200])
            return
        self.boot_clock.shift_times(message)
        self.clock.add_message(message["sent"], received)
        self.wall_clock.add_reading(message["sent"], *message["wall"])
        if "event" in message:  # which may be about a stream
            self._on_event_message(message)
        elif "stream" in message:
            self._on_stream(message)
        elif message.get("id") is None:
            LOG.error("%s: the injector did not understand a request: %s", self.host, message.get("error"))
        else:
            self._on_answer(message, received)

    def _on_stream(self, push: dict[str, Any]) -> None:
        """Raises HostError where lines are missing before these: on a new channel they come again."""
        stream = push["stream"]
        with self._lock:
            path, expected = self._streams.get(stream, ("", 0))
        if push["offset"] < expected:
            return
        if push["offset"] > expected:
            raise HostError(self.host, f"the stream {stream} has a gap from byte {expected} to byte {push['offset']}")
        with self._lock:
            self._streams[stream] = (path, push["next"])
        self._deliveries.add(partial(self._deliver_push, push))

    def _deliver_push(self, push: dict[str, Any]) -> None:
        # On a new channel the host does not know it; but these lines come after those before them.
        self.lines_window_ns = (max(push.get("since", 0), self.lines_window_ns[0]), push["sent"])
        self.lines_offset = push["offset"]
        self._deliver(push["stream"], push["lines"])
        with self._lock:
            self._processed[push["stream"]] = push["next"]

    def _deliver(self, stream: str, lines: list[Line]) -> None:
        if self._on_lines is not None:
            self._on_lines(self.host, stream, lines)
        with self._lock:
            self.received[stream] = self.received.get(stream, 0) + len(lines)

    def _on_event_message(self, event: dict[str, Any]) -> None:
        missed = event["seq"] - self._next_event
        if missed < 0:
            return
        self._next_event = event["seq"] + 1
        if missed:  # the host keeps the last few thousand only
            self._queue_event({"event": "missed", "count": missed})
        self._queue_event(event)

    def _queue_event(self, event: dict[str, Any]) -> None:
        if self._on_event is not None:
            self._deliveries.add(partial(self._on_event, self.host, event))

    def _on_answer(self, message: dict[str, Any], received: int) -> None:
        with self._lock:
            pending = self._pending.pop(message["id"], None)
        if pending is None:
            return
        if pending.attempts == 1:  # of a request sent twice nobody knows which sending was answered
            stall = self.clock.exchange(pending.sent_ns, message["received"], message["sent"], received)
            if stall is not None:
                self._queue_event({"event": STALLED, **stall._asdict()})
        pending.deliveries_before, pending.answered_at = self._deliveries.added, time.monotonic()
        began, error = self._to_controller_time(pending.sent_ns, message.get("began") or message["received"], received)
        done, _ = self._to_controller_time(pending.sent_ns, message.get("done") or message["sent"], received)
        pending.settle(
            Answer(
                ok=message["ok"],
                verified=message.get("verified") or {},
                error=message.get("error", ""),
                unknown=message.get("unsure", False),
                began_ns=began,
                done_ns=done,
                time_error_ns=error,
                host=self.host,
            )
        )

    def _to_controller_time(self, sent: int, host_ns: int, received: int) -> tuple[int, int]:
        """Map the time at which the host handled a request to our clock, with its error bound."""
        try:
            return self.clock.to_controller_time(host_ns)
        except TimeUnknown:
            return (sent + received) // 2, (received - sent + 1) // 2
