"""Running `onethrone explore` in a test."""

from __future__ import annotations

import pytest

from onethrone.harness.cli.commands import main


def explore(*argv: object) -> int:
    """In this process; the exit code."""
    with pytest.raises(SystemExit) as process:
        main(["explore", *map(str, argv), "--quiet"])
    assert isinstance(process.value.code, int)
    return process.value.code
