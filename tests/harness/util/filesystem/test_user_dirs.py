"""Caches and state stay where 0.2 kept them."""

import pwd
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.util.filesystem import user_dirs


@pytest.mark.parametrize("unusable", ["", "relative"])
def test_the_folders_are_below_the_home_directory_unless_xdg_names_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, unusable: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    for variable in ("XDG_CACHE_HOME", "XDG_STATE_HOME"):
        monkeypatch.setenv(variable, unusable)
    assert user_dirs.cache() == tmp_path / ".cache/onethrone"
    assert user_dirs.state() == tmp_path / ".local/state/onethrone"
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "elsewhere"))
    assert user_dirs.cache() == tmp_path / "elsewhere/onethrone"
    assert list(tmp_path.iterdir()) == []


def test_a_user_without_a_home_directory_gets_a_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("HOME", "XDG_CACHE_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    with pytest.raises(UsageError, match="your home directory"):
        user_dirs.cache()
