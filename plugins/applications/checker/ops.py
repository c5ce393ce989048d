"""The names of the requests to the user's applications (`plugins.applications.checker.requests`)."""

from __future__ import annotations

from typing import Final

APPLICATION_WRITE: Final = "app-write"
APPLICATION_READ: Final = "app-read"
APPLICATION_LIST: Final = "app-list"
OF_APPLICATIONS: Final = (APPLICATION_WRITE, APPLICATION_READ, APPLICATION_LIST)
