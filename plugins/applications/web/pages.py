"""Follows a list through its pages. The placeholder in the `list` request says how:

{cursor}   `next_page` selects the cursor. The first request leaves the parameter out, or has null in JSON
{page}     counts from 1, until a page has no records
{offset}   the number of records so far, until a page has none
none       `next_page` selects a URL, or else the `Link` header has one
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator

from onethrone.plugins.applications.web.responses import HttpResponse
from onethrone.plugins.applications.web.transport import HttpRequest, on_same_server
from onethrone.systems import OperationFailed

CURSOR, PAGE, OFFSET = "{cursor}", "{page}", "{offset}"
PAGES_MAX = 10_000
COPIES_MAX = 10
"""How many pages may consist of copies of the same record."""

_NEXT_LINK = re.compile(r"""<([^>]*)>[^,<]*;\s*rel\s*=\s*"?next\b""")


def pages(
    template: HttpRequest, fetch: Callable[[HttpRequest], HttpResponse], values: str, next_page: str
) -> Iterator[HttpResponse]:
    """Yields each page of a list. Raises `ClientError` if one fails, or if the pages never end."""
    request = first_request(template)
    requested, contents, offset = {request}, Counter[int](), 0
    for number in range(1, PAGES_MAX + 1):
        response = fetch(request)
        records = response.records(values) if values else response.values()
        # A page with one record may well equal another, if that record is a duplicate.
        contents[content := hash(str(records))] += 1
        if records and contents[content] > (1 if len(set(map(str, records))) > 1 else COPIES_MAX):
            raise OperationFailed(f"page {number} of the list repeats an earlier page", response.status)
        yield response
        offset += len(records)
        following = _pointer(response, next_page)
        if template.has(PAGE) or template.has(OFFSET):
            if not records or (next_page and not following):
                return
            request = template.filled(PAGE, number + 1).filled(OFFSET, offset)
        elif not following or following == "0":  # the last cursor of Redis's SCAN
            return
        elif template.has(CURSOR):
            request = template.filled(CURSOR, following)
        else:
            request = on_same_server(request, str(following))
        if request in requested:
            if template.has(CURSOR) and not records:  # a feed keeps its cursor until there are more records
                return
            raise OperationFailed(f"the next page of the list is {request.url} again", response.status)
        requested.add(request)
    raise OperationFailed(f"the list has more than {PAGES_MAX} pages")


def first_request(template: HttpRequest) -> HttpRequest:
    """Returns the request for the first page, which has no cursor."""
    return template.without(CURSOR).filled(PAGE, 1).filled(OFFSET, 0)


def _pointer(response: HttpResponse, next_page: str) -> object:
    """Returns the URL or cursor of the next page, or a false value after the last page."""
    if not next_page:
        link = _NEXT_LINK.search(response.link)
        return link[1] if link else None
    selected = response.search(next_page)
    if isinstance(selected, dict) and "endCursor" in selected:  # Relay's `pageInfo`
        return selected.get("hasNextPage", True) and selected["endCursor"]
    return selected
