"""Sends HTTP requests to the user's application, and interprets the responses. Implements `ApplicationClient`.

Each request has its own connection, and is sent exactly once:

    2xx, or 303 after a write                       it succeeded (`ok`)
    the connection is refused, or a 4xx or 3xx      it certainly did not happen (`fail`)
    408, 5xx, a timeout or a broken connection      it may have happened (`info`)
    2xx without `success`, or with GraphQL errors   it may have happened (`info`)

Until `end_learning`, the client notes the shapes of the responses (`plugins.applications.web.responses`). From then on,
a response of another shape never proves that a value is missing.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import NamedTuple

from onethrone.plugins.applications.web.lookups import ID, LookupReader, id_in, unused_id
from onethrone.plugins.applications.web.pages import pages
from onethrone.plugins.applications.web.responses import HttpResponse, PagedValues
from onethrone.plugins.applications.web.transport import VALUE, Connect, HttpRequest, exchange
from onethrone.systems import ClientError

IN_FLIGHT_MAX = 128
"""With the default rate and timeout, this is enough to keep sending while every request hangs."""
LOOKUPS_IN_FLIGHT = 8
LOOKUP_ERRORS_MAX = 32
"""After this many lookups in a row without an answer, the application is down, and the others are not sent."""
NEVER_WRITTEN = 999_000_000
"""Each run's values start just above a multiple of a million."""
SHAPES_MAX = 8
"""If the acknowledgements have more shapes than this before the first fault, a new shape means nothing."""


class HttpRequests(NamedTuple):
    """The requests of one application. The fields are those of `plugins.applications.plan.schema.ApplicationPlan`."""

    write: str = ""
    body: str = ""
    list: str = ""
    values: str = ""
    next_page: str = ""
    read: str = ""
    headers: Mapping[str, str] = {}
    timeout_s: float = 10.0
    success: str = ""
    list_body: str = ""
    lookup: str = ""
    lookup_body: str = ""
    id: str = ""
    found: str = ""


class HttpExchange(NamedTuple):
    """A request, and its response if one came."""

    request: HttpRequest
    response: HttpResponse | None = None


class HttpTranscript:
    """The latest exchanges before the first fault, for error messages. The dicts are by value."""

    def __init__(self) -> None:
        self.sent: dict[int | None, HttpExchange] = {}
        self.read: dict[int | None, HttpExchange] = {}
        """The lookups, and under None the latest page of the list."""


class HttpClient:
    """Sends an application's requests. Thread-safe.

    Args:
        connect: Opens a connection to a port of the named service. Raises ConnectionRefused if nothing listens there,
            and another HarnessError if the host cannot be reached.
    """

    in_flight_max = IN_FLIGHT_MAX

    def __init__(self, requests: HttpRequests, connect: Connect) -> None:
        self.requests = requests
        self.finish_s = requests.timeout_s
        self.looks_up = bool(requests.lookup)
        self.transcript = HttpTranscript()
        self._connect = connect
        self._lookup = HttpRequest.parse(requests.lookup, requests.lookup_body)
        self._reader = LookupReader(requests.found, requests.values, requests.success)
        self._ids: dict[int, str] = {}
        self._is_learning = True
        self._write_shapes: set[frozenset[str]] = set()
        self._page_traits: set[str] = set()

    def end_learning(self) -> None:
        """Takes the responses so far as the usual ones."""
        self._is_learning = self._reader.is_learning = False

    def send(self, value: int | None) -> str | None:
        """Sends the `write` request for `value`, or the `read` request if it is None. Raises `ClientError`.

        Returns the start of the response if it has an unusual shape. With `success`, it must also report an error.
        """
        requests = self.requests
        if value is None:
            request = HttpRequest.parse(requests.read, requests.body)
        else:
            request = HttpRequest.parse(requests.write, requests.body, is_write=True).filled(VALUE, value)
        response = self._exchange(request, time.monotonic() + requests.timeout_s, self.transcript.sent, value)
        if value is None or response.status != HTTPStatus.SEE_OTHER:  # the usual answer to a form that was accepted
            self._check_success(response)
        if value is None:
            return None
        if self._lookup.has(ID):
            if (record_id := id_in(response, requests.id)) is None:
                raise response.unclear("no `id` to look the write up by")
            self._ids[value] = record_id
        if self._is_learning:
            self._write_shapes.add(response.shape())
        if response.shape() in self._write_shapes or (requests.success and not response.reports_error):
            return None
        return response.describe() if len(self._write_shapes) <= SHAPES_MAX or response.reports_error else None

    def _check_success(self, response: HttpResponse) -> None:
        response.check_status()
        # `success` only adds a condition, because one such as `!(data.userErrors)` also holds if there is no data.
        if response.has_graphql_errors:
            raise response.unclear("has `errors`")
        if self.requests.success and not response.satisfies(self.requests.success):
            raise response.unclear("does not satisfy `success`")

    def list_values(self, timeout_s: float, *, is_final: bool = False) -> list[int]:
        """Sends the `list` request, follows it through all pages, and returns the values. Raises `ClientError`.

        `timeout_s` is for all pages together. `is_final` has no effect for HTTP.
        """
        requests, deadline, traits = self.requests, time.monotonic() + timeout_s, set[str]()

        def fetch(request: HttpRequest) -> HttpResponse:
            response = self._exchange(request, deadline, self.transcript.read, None)
            response.check_status()
            if response.reports_error:
                raise response.unclear("the response reports an error")
            if self._is_learning:
                traits.update(response.shape(requests.success))
            elif not response.values() and not response.shape(requests.success) <= self._page_traits:
                raise response.unclear("unlike the lists before the first fault")
            return response

        all_pages = pages(
            HttpRequest.parse(requests.list, requests.list_body), fetch, requests.values, requests.next_page
        )
        values = PagedValues()
        for page in all_pages:
            values.extend(page.values(requests.values))
            values.records += page.count_records()
        if self._is_learning:
            self._page_traits = traits  # only the last list before the faults is known to be right
        return values

    def look_up(self, values: Iterable[int], timeout_s: float) -> dict[int, int]:
        """Looks values up in the given order, until the timeout, and returns how often each is stored.

        Values without a definite answer are left out, as are those whose id we never learned. Raises `ClientError` if
        every lookup failed.
        """
        deadline, lock = time.monotonic() + timeout_s, threading.Lock()
        counts: dict[int, int] = {}
        errors: list[ClientError] = []
        unanswered = 0

        def ask(value: int) -> None:
            nonlocal unanswered
            key = self._ids.get(value) if self._lookup.has(ID) else str(value)
            if key is None or time.monotonic() >= deadline or unanswered >= LOOKUP_ERRORS_MAX:
                return
            try:
                count = self._reader.count(self._ask(value, key, deadline), value, key, self._ids)
            except ClientError as error:
                with lock:
                    errors.append(error)
                    if error.code is None or error.code >= HTTPStatus.TOO_MANY_REQUESTS:
                        unanswered += 1
            else:
                with lock:
                    counts[value] = count
                    unanswered = 0

        with ThreadPoolExecutor(LOOKUPS_IN_FLIGHT) as pool:
            list(pool.map(ask, values))
        if errors and not counts:
            raise errors[0]
        return counts

    def finds_unwritten(self) -> bool:
        """Returns True if a lookup finds `NEVER_WRITTEN`. A write must have succeeded. Raises `ClientError`."""
        key = unused_id(next(iter(self._ids.values()))) if self._ids else str(NEVER_WRITTEN)
        response = self._ask(NEVER_WRITTEN, key, time.monotonic() + self.requests.timeout_s)
        self._reader.learn_absent(response, key)
        return self._reader.count(response, NEVER_WRITTEN, key, ()) > 0

    def abandon(self) -> None:
        """Does nothing, because every request ends by itself within its timeout."""

    def _ask(self, value: int, key: str, deadline: float) -> HttpResponse:
        request = self._lookup.filled(VALUE, value).filled(ID, key)
        deadline = min(deadline, time.monotonic() + self.requests.timeout_s)
        return self._exchange(request, deadline, self.transcript.read, value)

    def _exchange(
        self, request: HttpRequest, deadline: float, log: dict[int | None, HttpExchange], value: int | None
    ) -> HttpResponse:
        """Sends a request. Before the first fault, it keeps the exchange in `log`."""
        response = None
        try:
            response = exchange(self._connect, request, self.requests.headers, deadline)
            return response
        finally:
            if self._is_learning:
                log[value] = HttpExchange(request, response)
