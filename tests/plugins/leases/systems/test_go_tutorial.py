"""The tutorial's Go code is the code that test_go_on_hosts.py builds and runs. This test needs no Go."""

from __future__ import annotations

import textwrap

from tests.support.paths import ROOT
from tests.support.readers_files import blocks


def test_the_tutorials_go_code_is_in_the_example() -> None:
    (shown,) = blocks("lease-tutorial.md", "go")
    source = (ROOT / "examples/leases/go/client-go/main.go").read_text(encoding="utf-8")
    assert textwrap.indent(shown, "\t") in source
