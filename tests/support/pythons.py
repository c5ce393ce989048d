"""The Pythons on which code for hosts is tested."""

import sys

import pytest

from onethrone.harness.util.formats.bytecode import system_python

HOSTS_PYTHON = system_python() or sys.executable
"""The Python of lab hosts, which can use the bytecode in our archives."""

PYTHONS = [pytest.param(sys.executable, id="current"), pytest.param("pypy3", marks=pytest.mark.pypy)]
"""Parameters for a test.  Hosts may have Python 3.9, and pypy3 is the only 3.9 that Debian packages."""
