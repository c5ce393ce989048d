"""Fixtures that the tests of several of the controller's packages share."""

from tests.support.browser import chromium, open_report

__all__ = ["chromium", "open_report"]
