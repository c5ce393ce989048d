"""The errors with which the injector rejects a request."""

from __future__ import annotations


class Refused(Exception):
    """The request failed; the message says why and what to do.  None of it is in force, unless this is
    `Indeterminate`."""


class NotInstalled(Refused):
    """A required program is not on the host."""


class Indeterminate(Refused):
    """The request failed, and part of it may be in force."""


class Unsupported(Refused):
    """The fault cannot be made safely for this program, so the run leaves it out by name."""
