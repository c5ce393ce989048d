"""The user's folders in which Onethrone keeps files between runs, by the XDG Base Directory Specification.

No function here creates its folder.  Each raises UsageError if the user has no home directory.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import platformdirs

from onethrone.harness import UsageError

PROGRAM_LINKS = "/run/onethrone-programs"
"""The folder on every host that has a symlink to each unpacked program that its servers use."""


def cache() -> Path:
    """Returns the folder for files that can be built or downloaded again, by default `~/.cache/onethrone`."""
    return _folder(platformdirs.user_cache_path, "onethrone")


def programs() -> Path:
    """Returns the folder of unpacked programs (`harness.systems.packages.program_cache`). Local hosts may see it."""
    return cache() / "programs" / "trees"


def state() -> Path:
    """Returns the folder for files that must persist, by default `~/.local/state/onethrone`."""
    return _folder(platformdirs.user_state_path, "onethrone")


def completions(shell: str) -> Path:
    """Returns the file from which bash, fish or zsh loads Onethrone's tab completion."""
    if shell == "bash":
        return _folder(platformdirs.user_data_path, "bash-completion") / "completions" / "onethrone"
    if shell == "fish":
        return _folder(platformdirs.user_config_path, "fish") / "completions" / "onethrone.fish"
    return _folder(lambda name: Path.home() / name, ".zfunc") / "_onethrone"


def _folder(find: Callable[[str], Path], name: str) -> Path:
    """Returns `find(name)`, and raises UsageError if that fails because the user has no home directory."""
    try:
        return find(name)
    except RuntimeError:
        raise UsageError("cannot find your home directory", remedy="Set the HOME environment variable.") from None
