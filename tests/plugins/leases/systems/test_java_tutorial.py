"""The tutorial's Java code is the code that test_java_on_hosts.py builds and runs. This test needs no Java."""

from __future__ import annotations

import textwrap

from tests.support.paths import ROOT
from tests.support.readers_files import blocks


def test_the_tutorials_java_code_is_in_the_example() -> None:
    (shown,) = blocks("lease-tutorial.md", "java")
    source = (ROOT / "examples/leases/java/curator/src/main/java/Latch.java").read_text(encoding="utf-8")
    assert textwrap.indent(shown, " " * 8) in source
