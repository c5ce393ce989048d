"""The type of a length of time in a history or a result."""

from typing import Annotated

import msgspec

SECONDS_MAX = 10**9
Seconds = Annotated[float, msgspec.Meta(ge=0, le=SECONDS_MAX)]
"""A duration in seconds. The limit of about 30 years keeps times within 64 bits when converted to nanoseconds."""
