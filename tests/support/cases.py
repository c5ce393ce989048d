"""Parameters for tests."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import pytest


def marking(cases: Iterable[str | Path], marker: pytest.MarkDecorator, *prefixes: str) -> list[object]:
    """Returns the cases, and marks those whose name starts with one of the prefixes. A file's name is its stem."""
    names = {case: case.stem if isinstance(case, Path) else case for case in cases}
    return [
        pytest.param(case, id=name, marks=marker if name.startswith(prefixes) else ()) for case, name in names.items()
    ]
