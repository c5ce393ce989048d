"""Checks that an application and its description work, before the first fault.

1.  One request must succeed.
2.  The list must answer, or a lookup of a value that was never written must say that it is absent.
3.  Each value of a batch, which is longer than the usual pages, must arrive exactly once.

A step ends as soon as it succeeds. How long it is retried depends on whether waiting could help.
"""

from __future__ import annotations

import math
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import NamedTuple

from onethrone.checker.text.plural import plural
from onethrone.harness import HarnessError
from onethrone.harness.workloads.workers import UnusableClients
from onethrone.plugins.applications.checker.run_part import MAX_DELAY_S
from onethrone.plugins.applications.http_client import NEVER_WRITTEN, HttpClient, HttpExchange, HttpTranscript
from onethrone.plugins.applications.plan.schema import ApplicationPlan
from onethrone.plugins.applications.runs.traffic import ApplicationClient, ApplicationTraffic
from onethrone.plugins.applications.web.pages import CURSOR, OFFSET, PAGE, first_request
from onethrone.plugins.applications.web.responses import quoted
from onethrone.plugins.applications.web.transport import HttpRequest
from onethrone.systems import ClientError, ClientNotStarted, OperationFailed

RETRY_PAUSE_S = 0.2
MISTAKE_S = 3.0
"""How long we retry what looks like a mistake in the description."""
PATIENCE_S = 15.0
"""How long we retry what may also come from an application that is still starting."""
ARRIVAL_S = 300.0
"""The longest wait for a batch whose values keep arriving, unless `max_delay_s` is longer."""
LIST_S = 30.0
SHOWN_CHARS = 400

_MISTAKES = (400, 401, 403, 405, 415, 422)
_PAGE_SIZES = (10, 15, 20, 25, 30, 50, 100)
_MORE_PAGES = re.compile(r"next|has_?more")
_CHECK_LOG = "Check the application's description, and its log in services/."
_SET_FOUND = 'Set `found` to what is true only of a stored record, as in found = "status == \'done\'" or found = "id".'


class _Problem(NamedTuple):
    """Why a step has not succeeded yet, and how long it may stay that way."""

    message: str
    advice: str
    patience_s: float
    exchanges: Sequence[HttpExchange | None] = ()


class Preflight:
    """The check of one application."""

    def __init__(self, application: ApplicationPlan, traffic: ApplicationTraffic, client: ApplicationClient) -> None:
        self._application = application
        self._traffic = traffic
        self._client = client
        self._http = client if isinstance(client, HttpClient) else None
        self._transcript = self._http.transcript if self._http else HttpTranscript()
        self._subject = f"the application {traffic.name}"
        self._arrived: set[int] = set()

    def run(self, timeout_s: float) -> None:
        """Runs the steps. The application gets `timeout_s` to start. Raises UnusableClients."""
        watchdog = threading.Timer(timeout_s, self._client.abandon)  # a client program has no timeout of its own
        watchdog.start()
        try:
            self._retry(self._try_request, timeout_s - 2 * RETRY_PAUSE_S)
        finally:
            watchdog.cancel()
        if self._application.lists:
            self._retry(self._try_reading, ARRIVAL_S)
        self._traffic.send_batch()
        if self._application.lists:
            self._retry(self._try_finding_all, max(ARRIVAL_S, self._application.max_delay_s))
        if self._http:
            self._http.end_learning()

    def _retry(self, step: Callable[[], _Problem | None], timeout_s: float) -> None:
        """Repeats a step until it succeeds. Raises UnusableClients once a problem has lasted too long."""
        started = since = time.monotonic()
        previous = None
        while problem := step():
            now = time.monotonic()
            if (state := (problem.patience_s, len(self._arrived))) != previous:
                previous, since = state, now
            # The process cannot exit while this keeps trying.
            if now - since >= problem.patience_s or now - started >= timeout_s or self._traffic.is_stopped():
                lines = [line for one in problem.exchanges if one for line in self._show(one)]
                raise UnusableClients(
                    "\n".join([problem.message, *lines]), remedy=f"No fault was injected. {problem.advice}"
                )
            time.sleep(RETRY_PAUSE_S)

    def _show(self, exchange: HttpExchange) -> list[str]:
        """Returns an exchange as `curl -v` shows it. Any header may hold a secret, so their values are hidden."""
        request, response = exchange
        sent = [
            f"{request.method} {request.url}",
            *(f"{name}: ***" for name in self._application.headers),
            request.body,
        ]
        received = response.describe(SHOWN_CHARS) if response else "no response"
        return [*(f"  > {quoted(line, SHOWN_CHARS)}" for line in sent if line), f"  < {received}"]

    def _try_request(self) -> _Problem | None:
        self._transcript.sent.clear()
        if (error := self._traffic.send_one()) is None:
            return None
        advice, patience_s = _CHECK_LOG, math.inf
        if isinstance(error, ClientNotStarted):
            patience_s = 0
        elif error.code in _MISTAKES:
            advice, patience_s = "Check the request's method, `body` and `headers`.", MISTAKE_S
        elif error.code and isinstance(error, OperationFailed):
            patience_s = PATIENCE_S
        elif error.code and error.code < HTTPStatus.BAD_REQUEST:
            advice = 'If this response is a success, set `success` to match it, as in success = "data.createOrder".'
            patience_s = PATIENCE_S
            if self._application.lookup_key == "id":
                advice += ' Select the record\'s id with `id`, as in id = "order.id".'
        message = f"no request to {self._subject} succeeded: {error}"
        return _Problem(message, advice, patience_s, list(self._transcript.sent.values()))

    def _try_reading(self) -> _Problem | None:
        try:
            if not (self._http and self._http.looks_up):
                self._client.list_values(LIST_S)
            elif self._http.finds_unwritten():
                message = f"{self._subject} seems to find a value that was never written"
                return _Problem(message, _SET_FOUND, 0, [self._transcript.read[NEVER_WRITTEN]])
        except (ClientError, HarnessError) as error:
            if self._application.list and isinstance(error, ClientError) and error.code in (200, 404):
                return None  # the list may be null or absent until a worker has stored the first value
            return self._unreadable(error, NEVER_WRITTEN)
        return None

    def _try_finding_all(self) -> _Problem | None:
        acknowledged = self._traffic.acknowledged()
        try:
            if self._http and self._http.looks_up:
                counts = +Counter(self._http.look_up(sorted(acknowledged - self._arrived), LIST_S))
                counts.update(self._arrived)
            else:
                counts = Counter(self._client.list_values(LIST_S))
        except (ClientError, HarnessError) as error:
            return self._unreadable(error, min(acknowledged - self._arrived, default=0))
        self._arrived |= {value for value in acknowledged if counts[value] == 1}
        if value := min((value for value in acknowledged if counts[value] > 1), default=0):
            message = f"{self._subject} listed the value {value} {counts[value]} times, although it was written once"
            advice = 'Select one field of each record, as in values = "items[].ref".' if self._http else _CHECK_LOG
            return _Problem(message, advice, MISTAKE_S, [self._reading_of(value)])
        return self._incomplete(acknowledged, counts) if acknowledged - counts.keys() else None

    def _reading_of(self, value: int) -> HttpExchange | None:
        return self._transcript.read.get(value if self._application.lookup else None)

    def _unreadable(self, error: Exception, value: int) -> _Problem:
        """Returns the problem of a list, or a lookup of `value`, that failed."""
        exchange, advice, patience_s = self._reading_of(value), _CHECK_LOG, PATIENCE_S
        if self._http and exchange and exchange.response:
            requests, status = self._http.requests, exchange.response.status
            first = first_request(HttpRequest.parse(requests.list, requests.list_body))
            if status in _MISTAKES or (exchange.response.values() and status == HTTPStatus.OK):
                patience_s = MISTAKE_S
            elif self._application.max_delay_s != MAX_DELAY_S:
                patience_s = max(patience_s, self._application.max_delay_s)
            if status == HTTPStatus.TOO_MANY_REQUESTS:
                advice = "Raise the application's rate limit for this test."
            elif requests.list and exchange.request != first and status < HTTPStatus.INTERNAL_SERVER_ERROR:
                advice, patience_s = self._paging_advice(), MISTAKE_S
            elif requests.lookup and value == NEVER_WRITTEN:
                advice = "This record was never written, so its lookup must give status 404 or an empty result."
        action = "look up a value" if self._application.lookup else "list its values"
        return _Problem(f"{self._subject} could not {action}: {error}", advice, patience_s, [exchange])

    def _incomplete(self, acknowledged: set[int], counts: Counter[int]) -> _Problem:
        """Returns the problem of acknowledged values that have not arrived."""
        application, missing = self._application, acknowledged - counts.keys()
        exchange, patience_s = self._reading_of(min(missing)), application.max_delay_s
        advice = f"If a write can take longer to arrive, raise `max_delay_s` (now {patience_s:g})."
        if application.lookup:
            advice += f" {_SET_FOUND}"
        elif exchange and exchange.response:
            has_more = any(value and _MORE_PAGES.search(path) for path, value in exchange.response.fields())
            if has_more or len(counts) in _PAGE_SIZES:
                advice = f"{advice} But the list seems to have more pages. {self._paging_advice()}"
                # A worker may also take its jobs 50 at a time, so a delay that the user has set still applies.
                if patience_s == MAX_DELAY_S and len(counts) in _PAGE_SIZES:
                    patience_s = MISTAKE_S if has_more and not application.next_page else PATIENCE_S
            else:
                advice += " If this write failed, set `success`. Otherwise, check `list`, `values` and `next_page`."
        found = f"only {len(acknowledged) - len(missing):,} of {plural(len(acknowledged), 'value')}"
        message = f"{self._subject} {'found' if application.lookup else 'listed'} {found} that it had acknowledged"
        return _Problem(message, advice, patience_s, [self._transcript.sent.get(min(missing)), exchange])

    def _paging_advice(self) -> str:
        application = self._application
        if any(placeholder in application.list + application.list_body for placeholder in (CURSOR, PAGE, OFFSET)):
            return "Check the name of the paging parameter, and that `next_page` selects nothing on the last page."
        if application.list_body:
            return f'Put "{CURSOR}" into `list_body`, and select it as in next_page = "data.orders.pageInfo".'
        return (
            "`next_page` selects the next page's URL. For a cursor, write this, with your API's names:\n"
            f'    list = "{application.list}{"&" if "?" in application.list else "?"}cursor={CURSOR}"\n'
            f'    next_page = "{application.next_page or "next_cursor"}"'
        )
