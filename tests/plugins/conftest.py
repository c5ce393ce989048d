"""Fixtures that the tests of several plug-ins share."""

from tests.support.browser import chromium, open_report
from tests.support.dask_cluster import cluster

__all__ = ["chromium", "cluster", "open_report"]
