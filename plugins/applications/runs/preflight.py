"""Checks that an application and its description work, before the first fault."""

from __future__ import annotations

import threading
import time
from collections import Counter

from onethrone.checker.text.plural import plural
from onethrone.harness.workloads.workers import UnusableClients
from onethrone.plugins.applications.plan.schema import ApplicationPlan
from onethrone.plugins.applications.runs.traffic import ApplicationClient, ApplicationTraffic
from onethrone.systems import ClientError, ClientNotStarted, OperationFailed

RETRY_PAUSE_S = 0.5
REFUSED_S = PATIENCE_S = 15.0
LIST_S = 30.0


class Preflight:
    """The check of one application."""

    def __init__(self, application: ApplicationPlan, traffic: ApplicationTraffic, client: ApplicationClient) -> None:
        self._application = application
        self._traffic = traffic
        self._client = client

    def run(self, timeout_s: float) -> None:
        """Waits up to `timeout_s` for a first success, and writes and lists a batch. Raises UnusableClients."""
        self._await_first_success(timeout_s)
        self._traffic.send_batch()
        deadline = time.monotonic() + PATIENCE_S
        while (self._application.list or self._application.kind == "program") and (problem := self._list_problem()):
            if not self._may_retry(deadline):
                raise UnusableClients(f"the application {self._traffic.name} {problem}")
            time.sleep(RETRY_PAUSE_S)

    def _await_first_success(self, timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        watchdog = threading.Timer(timeout_s, self._client.abandon)  # a client program has no timeout of its own
        watchdog.start()
        try:
            while error := self._traffic.send_one():
                if isinstance(error, OperationFailed) and error.code:  # it answered, so it has finished starting
                    deadline = min(deadline, time.monotonic() + REFUSED_S)
                if isinstance(error, ClientNotStarted) or not self._may_retry(deadline - RETRY_PAUSE_S):
                    raise UnusableClients(f"no request to the application {self._traffic.name} succeeded: {error}")
                time.sleep(RETRY_PAUSE_S)
        finally:
            watchdog.cancel()

    def _may_retry(self, deadline: float) -> bool:
        return time.monotonic() < deadline and not self._traffic.is_stopped()

    def _list_problem(self) -> str | None:
        acknowledged = self._traffic.acknowledged()
        try:
            listed = Counter(value for value in self._client.list_values(LIST_S) if value in acknowledged)
        except ClientError as error:
            return f"could not list its values: {error}"
        if len(listed) < len(acknowledged):
            return f"listed only {len(listed):,} of {plural(len(acknowledged), 'value')} that it had acknowledged"
        value, count = listed.most_common(1)[0]
        return f"listed the value {value} {count} times, although it was written once" if count > 1 else None
