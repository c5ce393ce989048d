"""The errors with which the injector rejects a request."""

from __future__ import annotations


class Refused(Exception):
    """A request failed. No part of it is in effect, unless the error is an `Indeterminate`."""


class NotInstalled(Refused):
    """A required program is not on the host."""


class Indeterminate(Refused):
    """A request failed, and part of it may be in effect."""


class Unsupported(Refused):
    """The fault cannot be injected safely into this program, so the run skips it and says so."""
