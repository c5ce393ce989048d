"""Whether this code runs as a command, or embedded in somebody else's process through the Python API.

Embedded code installs no signal handler, touches no logger but `onethrone`, and prints nothing.
"""

from __future__ import annotations

import contextlib
import logging
import sys
from collections.abc import Iterator
from contextvars import ContextVar

LOG = logging.getLogger("onethrone")

_EMBEDDED = ContextVar("embedded", default=False)
_SILENCE = logging.NullHandler()
"""Without any handler, Python prints a logger's warnings on standard error."""


@contextlib.contextmanager
def embedded() -> Iterator[None]:
    """Mark what this thread does during the block as embedded."""
    LOG.addHandler(_SILENCE)
    token = _EMBEDDED.set(True)
    try:
        yield
    finally:
        _EMBEDDED.reset(token)


def is_embedded() -> bool:
    return _EMBEDDED.get()


def notify(text: str) -> None:
    """Print a line on standard error, if that can be written to.  Embedded code logs a warning instead."""
    if is_embedded():
        LOG.warning("%s", text)
        return
    with contextlib.suppress(OSError):
        print(f"onethrone: {text}", file=sys.stderr, flush=True)
