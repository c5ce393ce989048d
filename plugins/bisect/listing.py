"""Describes a saved bisection for the table of `onethrone serve`."""

from __future__ import annotations

import msgspec

from onethrone import _old_files
from onethrone.harness.runs.series.listing import SeriesHeadline, SeriesListing
from onethrone.plugins.bisect.bisection import FILE, Bisection


def _read(text: bytes) -> SeriesHeadline:
    bisection = msgspec.json.decode(_old_files.upgrade_saved(text, FILE), type=Bisection)
    answer = bisection.answer()
    if bisection.next() is not None:
        return SeriesHeadline("The bisection has not finished.", bisection.system)
    return SeriesHeadline(answer.sentence, bisection.system, True if answer.release else "unknown")


LISTING = SeriesListing(FILE, _read)
