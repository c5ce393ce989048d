"""The ranges of numbers in a campaign's files.  Readers refuse other numbers, so sums and dates cannot overflow."""

from typing import Annotated

from msgspec import Meta

Amount = Annotated[int, Meta(ge=0, le=1 << 53)]
RunsOfJob = Annotated[int, Meta(ge=0, le=10**6)]
Measure = Annotated[float, Meta(ge=-1e15, le=1e15)]
"""Seconds, milliseconds or megabytes."""
UnixTime = Annotated[float, Meta(ge=0, le=1e11)]
