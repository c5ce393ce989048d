"""The replicas that a server lists as in sync are part of the history, and of the explanation of a failure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.verdict import Verdict
from tests.checker.primary_builder import PrimaryHistoryBuilder

pytestmark = pytest.mark.needs_plugins


def check_with(folder: Path, value: dict[str, Any]) -> Verdict:
    builder = PrimaryHistoryBuilder(3)
    builder.add("n1", "info", "replicas", value, at=5)
    return builder.finish().check(folder)


def test_an_unknown_host_is_refused(tmp_path: Path) -> None:
    check_with(tmp_path, {"in_sync": ["n1"], "eligible": ["n2"]})
    with pytest.raises(HistoryError, match="'n9' is not a host"):
        check_with(tmp_path, {"in_sync": ["n1"], "eligible": ["n9"]})
