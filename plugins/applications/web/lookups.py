"""Decides whether the response to a `lookup` says that a value is stored, is absent, or neither."""

from __future__ import annotations

import re
import threading
from collections.abc import Container
from http import HTTPStatus
from urllib.parse import unquote

from onethrone.plugins.applications.web.responses import STATE_KEYS, HttpResponse, without_ids

ID = "{id}"

_ABSENT = (HTTPStatus.NOT_FOUND, HTTPStatus.GONE)
_PENDING = re.compile(
    r"pending|(en)?queued|accepted|waiting|delayed|scheduled|processing|running|started|retry(ing)?|in.?progress",
    re.IGNORECASE,
)
_NOT_FOUND = re.compile(r"not.?found|not.exist|no.such", re.IGNORECASE)
_COMPARED_CHARS = 2000


class LookupReader:
    """Reads the responses to lookups, given the keys `found`, `values` and `success`. Thread-safe."""

    def __init__(self, found: str, values: str, success: str) -> None:
        self._found, self._values, self._success = found, values, success
        self._lock = threading.Lock()
        self._usual: dict[bool, set[str]] = {}
        """The traits of the shapes before the first fault: of the responses with status 404 (True), and of the rest."""
        self._not_found: str | None = None
        self.is_learning = True

    def learn_absent(self, response: HttpResponse, key: str) -> None:
        """Notes the response for a `key` that was never written, because GraphQL may report that as an error."""
        if response.status == HTTPStatus.OK and response.reports_error and _NOT_FOUND.search(response.text):
            self._not_found = _wording(response, key)

    def count(self, response: HttpResponse, value: int, key: str, others: Container[int]) -> int:
        """Returns how often `value` is stored. Raises `ClientError` if the response does not say.

        `key` is the value or id that was asked for. `others` are the values that were given an id.
        """
        if response.status in _ABSENT:
            self._check_shape(response)  # a proxy without a backend may answer 404 too
            return 0
        response.check_status()
        if _wording(response, key) == self._not_found:
            return 0
        states = [str(state) for path, state in response.fields() if path.rpartition(".")[2] in STATE_KEYS]
        is_pending = response.status == HTTPStatus.ACCEPTED or any(map(_PENDING.fullmatch, states))
        # The record of a job may have an `error` of its own.
        is_job = bool(self._found and states) and key in response.text and "error" not in states
        if response.has_graphql_errors or (response.reports_error and not is_job):
            raise response.unclear("the response reports an error")
        shown = response.values(self._values)
        if self._values:
            count = shown.count(value)
        elif value not in shown and any(other in others for other in shown):
            return 0  # after a failover, a sequence gives the id of a lost record to a new one
        elif self._found:
            count = 1 if response.satisfies(self._found) else 0
        else:
            count = 0 if is_pending or _is_empty(response) else 1
        if self.is_learning or not (is_pending or is_job or (count and value in shown)):
            self._check_shape(response)
        return count

    def _check_shape(self, response: HttpResponse) -> None:
        """Raises `OutcomeUnknown` if the response has a trait that none had before the first fault."""
        shape, is_absent = response.shape(self._success), response.status in _ABSENT
        with self._lock:
            if self.is_learning:
                self._usual.setdefault(is_absent, set()).update(shape)
            elif is_absent not in self._usual or not shape <= self._usual[is_absent]:
                raise response.unclear("unlike the responses before the first fault")


def _wording(response: HttpResponse, key: str) -> str:
    return without_ids(response.text[:_COMPARED_CHARS].replace(key, "0"))


def _is_empty(response: HttpResponse) -> bool:
    """Returns True for a body such as `null`, `[]`, `{"exists": false}` or `{"data": {"order": null}}`."""
    if not isinstance(response.data, dict):
        return not response.data
    return not response.values() and not any(value for _, value in response.fields() if not isinstance(value, dict))


def id_in(response: HttpResponse, expression: str) -> str | None:
    """Returns the id in the response to a write: by the expression, or else `id` or the end of `Location`."""
    selected = response.search(expression or "id")
    if isinstance(selected, str | int) and not isinstance(selected, bool) and selected != "":
        return str(selected)
    if expression:
        return None
    return unquote(re.split("[?#]", response.location)[0].rstrip("/").rpartition("/")[2]) or None


def unused_id(example: str) -> str:
    """Returns an id that no record has, in the format of `example`, so that it passes the server's validation.

    >>> unused_id("17"), unused_id("inv_17"), unused_id("65a1f0c2e4b0a9d3c8f7e6d5")
    ('1000000017', 'inv_1000000017', '65a1f0c2e4b0a9d3c8a8f7e6')
    """
    if counter := re.fullmatch(r"(\D*)([0-9]{1,20})", example):
        return f"{counter[1]}{int(counter[2]) + 10**9}"
    rotation = str.maketrans(
        "0123456789abcdefghjkmnpqrstvwxyzABCDEFGHJKMNPQRSTVWXYZ",
        "1234567890bcdefahjkmnpqrstvwxyzgBCDEFAHJKMNPQRSTVWXYZG",
    )
    return example[:-6] + example[-6:].translate(rotation)
