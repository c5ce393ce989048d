"""Which releases a range selects."""

from __future__ import annotations

import pytest

from onethrone.harness import UsageError
from onethrone.plugins.bisect.versions import select_releases


def test_a_range_of_releases_may_be_open() -> None:
    assert select_releases("2..", ["1", "2", "3"]) == ["2", "3"]
    assert select_releases("..2", ["1", "2", "3"]) == ["1", "2"]
    with pytest.raises(UsageError, match=r"3 is the newest release.*use \.\.3"):
        select_releases("3..", ["1", "2", "3"])
    with pytest.raises(UsageError, match="unknown release"):
        select_releases("3..", [])
