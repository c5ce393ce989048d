"""Sends steady traffic to the user's application, and reads its values back (docs/applications.md).

    start     sends requests at an even rate, whether or not the earlier ones have been answered
    stop      stops sending, and waits for the requests in flight
    final     lists the values until the list stops changing

The rules:

1.  We never help the application. No request is sent twice, and nothing is restarted.
2.  Each value has nine digits, so that it stands out from the IDs and counts in a response.
3.  The values of a run differ from those of recent runs, in case the database has kept its data.
4.  A request that could not be sent because of our own SSH connection is recorded as `fail`, with `NOT_SENT`.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Iterable
from typing import Protocol

from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.workloads.operations import ClientOperations, describe_outcomes, outcome_of, ranges
from onethrone.harness.workloads.workers import Turns
from onethrone.plugins.applications.checker.ops import APPLICATION_LIST, APPLICATION_READ, APPLICATION_WRITE
from onethrone.plugins.applications.checker.requests import NOT_SENT
from onethrone.systems import ClientError, OperationFailed, OutcomeUnknown

LOG = logging.getLogger("onethrone.application")

VALUES_PER_RUN = 1_000_000
BATCH_WRITES, BATCH_S = 120, 8.0
"""The size of the first batch of writes, which exceeds the usual page sizes, and the longest time that it may take."""
BATCH_IN_FLIGHT = 4
RETRY_PAUSE_S = 0.5
LIST_S = 30.0
"""The timeout of one attempt to list all values."""
STABLE_S, PATIENCE_S = 2.0, 15.0
"""How long a list must stay the same before it is accepted: if it is complete, and if it lacks acknowledged values."""
FINAL_S = 60.0
"""Maximum number of seconds for the final list."""


class ApplicationClient(Protocol):
    """Our way to reach an application. Each call raises `ClientError` unless it succeeds."""

    in_flight_max: int
    """How many calls of `send` may be in progress at once."""
    finish_s: float
    """How long to wait for the requests in flight when the traffic stops."""

    def send(self, value: int | None) -> None:
        """Asks the application to write `value`. With None, it sends a request that changes nothing.

        Raises ClientNotStarted if the application can never answer, and HarnessError if its host cannot be reached.
        """

    def list_values(self, timeout_s: float, *, is_final: bool = False) -> Iterable[int]:
        """Returns all values that the application has stored. A value that is stored twice is returned twice.

        `is_final` says that the traffic is over, so that the list may also come from a second copy of the application.
        """

    def abandon(self) -> None:
        """Ends the calls of `send` that are in progress with `OutcomeUnknown`, and leaves the application running."""


def first_values(count: int) -> list[int]:
    """Returns the number at which each of `count` applications starts its written values, based on the current time.

    Each application gets its own range, because several may share a table. So do runs up to 15 hours apart.
    """
    first = (100 + int(time.time() // 60) % 900) * VALUES_PER_RUN + 1
    return [first + index * (VALUES_PER_RUN // count) for index in range(count)]


class ApplicationTraffic:
    """The requests to one application.

    Args:
        name: The application's name in the history.
        operations: Records the requests. All applications of a run share it.
        writes: False if the application only gets requests that change nothing.
        lists: Whether the application can list its values.
        first: The first value to write.
    """

    def __init__(
        self,
        name: str,
        client: ApplicationClient,
        operations: ClientOperations,
        *,
        rate_per_s: float,
        writes: bool,
        lists: bool,
        first: int,
    ) -> None:
        self.name = name
        self.errors: list[str] = []
        """Failures of Onethrone's own code, which make the run inconclusive. Normally empty."""
        self._client = client
        self._operations = operations
        self._period_s = 1 / rate_per_s
        self._writes = writes
        self._lists = lists
        self._first = self._next = first
        self._acknowledged: set[int] = set()
        self._outcomes: Counter[str] = Counter()
        self._in_flight = 0
        self._changed = threading.Condition()
        self._stop = threading.Event()
        self._sender: threading.Thread | None = None

    # ---- before the faults (`preflight`) ----

    def send_one(self) -> ClientError | None:
        """Sends one request, and waits for it. Returns its error, or None if it succeeded."""
        return self._send()

    def send_batch(self) -> None:
        """Sends up to `BATCH_WRITES` requests as fast as the application takes them, and waits for the responses."""
        # The batch also shows how often requests usually fail. With few requests, the checker tolerates many errors.
        deadline = time.monotonic() + BATCH_S
        errors_at_start = self._count_errors()
        for _ in range(BATCH_WRITES):
            if not self._await_in_flight(min(BATCH_IN_FLIGHT, self._client.in_flight_max) - 1, deadline):
                break
            if self._count_errors() > errors_at_start:
                time.sleep(self._period_s)  # the application may have a rate limit, whose errors are not its usual ones
            self._send_in_background()
        self._await_in_flight(0, time.monotonic() + self._client.finish_s)

    def _count_errors(self) -> int:
        """Returns how many requests have failed so far, or had an unknown outcome."""
        with self._changed:
            return self._outcomes.total() - self._outcomes["ok"]

    def acknowledged(self) -> set[int]:
        """Returns the values whose writes have succeeded so far."""
        with self._changed:
            return self._acknowledged.copy()

    def is_stopped(self) -> bool:
        """Returns True after `stop`."""
        return self._stop.is_set()

    # ---- during the faults ----

    def start(self) -> None:
        """Starts the steady traffic. You may call this again after `stop` and `final`."""
        self._stop = threading.Event()
        self._sender = threading.Thread(target=self._send_steadily, name=f"application-{self.name}", daemon=True)
        self._sender.start()

    def stop(self) -> None:
        """Stops sending. The requests in flight continue."""
        self._stop.set()
        with self._changed:
            self._changed.notify_all()
        if self._sender:
            self._sender.join(LIST_S)

    def drain(self, *, is_patient: bool) -> None:
        """Ends the requests in flight after `stop`. With `is_patient`, they first get time to finish."""
        if is_patient and self._await_in_flight(0, time.monotonic() + self._client.finish_s + RETRY_PAUSE_S):
            return
        self._client.abandon()
        self._await_in_flight(0, time.monotonic() + RETRY_PAUSE_S)

    def _send_steadily(self) -> None:
        """Starts a request in each period until the traffic stops, unless too many requests are in flight."""
        turns, stop = Turns(), self._stop
        while not stop.wait(turns.take(self._period_s)):
            with self._changed:
                self._changed.wait_for(lambda: stop.is_set() or self._in_flight < self._client.in_flight_max)
            if not stop.is_set():
                self._send_in_background()

    def _await_in_flight(self, count: int, deadline: float) -> bool:
        """Waits until at most `count` requests are in flight. Returns False at `deadline`, by `time.monotonic`."""
        with self._changed:
            left_s = deadline - time.monotonic()
            return left_s > 0 and self._changed.wait_for(lambda: self._in_flight <= count, left_s)

    def _send_in_background(self) -> None:
        """Sends the next request in a new thread."""

        def send() -> None:
            try:
                self._send()
            except Exception as error:  # a bug of ours must make the run inconclusive, and not just end this thread
                LOG.exception("a request to %s crashed", self.name)
                self.errors[:] = [f"a request to {self.name}: {describe_unexpected(error)}"]
            finally:
                with self._changed:
                    self._in_flight -= 1
                    self._changed.notify_all()

        with self._changed:
            self._in_flight += 1
        threading.Thread(target=send, daemon=True).start()

    def _send(self) -> ClientError | None:
        """Sends and records the next request. Returns its error, or None if it succeeded."""
        with self._changed:
            value = self._next if self._writes else None
            self._next += 1
        f = APPLICATION_WRITE if self._writes else APPLICATION_READ
        invocation = self._operations.invoke(f, value, None, via=self.name)
        failure: ClientError | None = None
        try:
            self._client.send(value)
        except ClientError as error:
            failure = error
        except (HarnessError, UsageError) as error:
            failure = OperationFailed(f"{NOT_SENT}{error}")
        outcome = outcome_of(failure) if failure else "ok"
        self._operations.complete(invocation, outcome, value, str(failure) if failure else None)
        with self._changed:
            self._outcomes[outcome] += 1
            if value and not failure:
                self._acknowledged.add(value)
        return failure

    # ---- after the faults ----

    def final(self) -> str | None:
        """Reads the application's stored values after the traffic has ended, and records them in the history.

        Returns an error message if that fails. Returns None on success, or if the application cannot list its values.
        """
        if not self._lists:
            return None
        invocation = self._operations.invoke(APPLICATION_LIST, None, None, via=self.name)
        try:
            listed = self._stable_list()
        except ClientError as error:
            self._operations.complete(invocation, "info", None, str(error))
            return str(error)
        repeats = sorted(value for value, count in listed.items() if count > 1)
        self._operations.complete(invocation, "ok", {"values": ranges(listed), "repeats": repeats})
        return None

    def _stable_list(self) -> Counter[int]:
        """Polls the application's list until it stops changing, and returns how often each value is in it.

        Raises `ClientError` if there is no stable list within `FINAL_S`. An application may apply writes from a queue,
        or list them from a replica or a cache. So a list that lacks values has to stay the same for longer than one
        that is complete.
        """
        deadline = time.monotonic() + FINAL_S
        previous, same_since = None, 0.0
        problem: ClientError = OutcomeUnknown("there was no time left")
        while (left_s := deadline - time.monotonic()) > 0:
            asked_at = time.monotonic()
            try:
                listed = self._list(min(LIST_S, left_s), is_final=True)
            except ClientError as error:
                problem = error
            else:
                problem = OutcomeUnknown(f"the list was still changing after {FINAL_S:g} s")
                if listed != previous:
                    previous, same_since = listed, time.monotonic()
                elif asked_at - same_since >= (PATIENCE_S if self._acknowledged - listed.keys() else STABLE_S):
                    return listed
            time.sleep(STABLE_S / 2)
        raise problem

    def _list(self, timeout_s: float, *, is_final: bool = False) -> Counter[int]:
        """Returns how often the application lists each value of this run. Raises `ClientError`."""
        try:
            listed = self._client.list_values(timeout_s, is_final=is_final)
        except (HarnessError, UsageError) as error:
            raise OperationFailed(f"{NOT_SENT}{error}") from None
        return Counter(value for value in listed if self._first <= value < self._next)

    def describe(self) -> str:
        """Returns a log line that counts the requests by outcome."""
        return f"requests to {self.name}: {describe_outcomes(self._outcomes, 'succeeded')}"
