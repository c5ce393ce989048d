"""Running `onethrone explore` in a test."""

from __future__ import annotations

import pytest

from onethrone.harness.cli.commands import main


def explore(*words: object) -> int:
    """In this process; the exit code."""
    with pytest.raises(SystemExit) as ended:
        main(["explore", *map(str, words), "--quiet"])
    assert isinstance(ended.value.code, int)
    return ended.value.code
