"""The Pythons on which code for hosts is tested."""

import sys

import pytest

PYTHONS = [pytest.param(sys.executable, id="current"), pytest.param("pypy3", marks=pytest.mark.pypy)]
"""Parameters for a test.  Hosts may have Python 3.9, and pypy3 is the only 3.9 that Debian packages."""
