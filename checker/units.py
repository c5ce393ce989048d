"""The type of a length of time in a history or a result."""

from typing import Annotated

import msgspec

SECONDS_MAX = 10**9
Seconds = Annotated[float, msgspec.Meta(ge=0, le=SECONDS_MAX)]
"""Seconds, at most 30 years: beyond that the nanoseconds of a violation leave 64 bits."""
