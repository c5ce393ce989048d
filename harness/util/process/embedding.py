"""Tracks whether this code runs as a command, or embedded in the user's process through the Python API.

Embedded code installs no signal handlers, touches no logger but `onethrone`, and prints nothing.
"""

from __future__ import annotations

import contextlib
import logging
import sys
import warnings
from collections.abc import Iterator
from contextvars import ContextVar

LOG = logging.getLogger("onethrone")

_EMBEDDED = ContextVar("embedded", default=False)
_SILENCE = logging.NullHandler()
"""Without any handler, Python prints a logger's warnings on standard error."""


@contextlib.contextmanager
def embedded() -> Iterator[None]:
    """Makes `is_embedded` return True in this thread during the block."""
    LOG.addHandler(_SILENCE)
    token = _EMBEDDED.set(True)
    try:
        yield
    finally:
        _EMBEDDED.reset(token)


def is_embedded() -> bool:
    """Returns True if Onethrone was called through the Python API, and False if it runs as a command."""
    return _EMBEDDED.get()


def notify(text: str) -> None:
    """Prints a notice on standard error, ignoring write errors. Under the Python API, logs a warning instead."""
    if is_embedded():
        LOG.warning("%s", text)
        return
    with contextlib.suppress(OSError):
        print(f"onethrone: {text}", file=sys.stderr, flush=True)


def warn_caller(message: str, category: type[Warning]) -> None:
    """Issues a warning for the first caller outside Onethrone, where Python and pytest show it."""
    package = __name__.partition(".")[0]
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] == package:
        frame, level = frame.f_back, level + 1
    warnings.warn(message, category, stacklevel=level)
