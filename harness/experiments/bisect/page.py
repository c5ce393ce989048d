"""A bisection as a page: one file that needs nothing beside it, in the style of the reports of runs."""

from __future__ import annotations

from onethrone.harness.experiments.bisect.bisection import Bisection
from onethrone.harness.report.document import Document

_PAGE = Document("onethrone.harness.experiments.bisect", "page.html", "page.css")


def render(found: Bisection) -> str:
    """The page as text."""
    return _PAGE.render(
        {
            "found": found,
            "answer": found.answer(),
            "complete": found.next() is None,
            "rows": list(zip(found.releases, found.states, strict=True)),
        }
    )
