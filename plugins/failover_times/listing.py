"""Describes a saved measurement for the table of `onethrone serve`."""

from __future__ import annotations

from onethrone.plugins.failover_times import metrics, report
from onethrone.plugins.serve.series_listing import SeriesHeadline, SeriesListing


def _read(text: bytes) -> SeriesHeadline:
    measured = metrics.decode(text)
    valid = None if measured.remaining and not measured.violated else measured.valid
    return SeriesHeadline(report.headline(measured), ", ".join(measured.systems), valid, bool(measured.warnings))


LISTING = SeriesListing(metrics.FILE, _read)
