"""The user's folders in which Onethrone keeps files between runs, by the XDG Base Directory Specification.

No function here creates its folder.  Each raises UsageError if the user has no home directory.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import platformdirs

from onethrone.harness import UsageError

PROGRAM_LINKS = "/run/onethrone-programs"
"""The folder on every host that has a link to each tree of `programs` that its servers use."""


def cache() -> Path:
    """For what can be built or downloaded again: `~/.cache/onethrone`, or below `$XDG_CACHE_HOME`."""
    return _folder(platformdirs.user_cache_path, "onethrone")


def programs() -> Path:
    """For unpacked programs (`harness.systems.packages.program_cache`).  Hosts on this machine may see it."""
    return cache() / "programs" / "trees"


def state() -> Path:
    """For what has to last: `~/.local/state/onethrone`, or below `$XDG_STATE_HOME`."""
    return _folder(platformdirs.user_state_path, "onethrone")


def completions(shell: str) -> Path:
    """The file from which bash, fish or zsh loads our completions."""
    if shell == "bash":
        return _folder(platformdirs.user_data_path, "bash-completion") / "completions" / "onethrone"
    if shell == "fish":
        return _folder(platformdirs.user_config_path, "fish") / "completions" / "onethrone.fish"
    return _folder(lambda name: Path.home() / name, ".zfunc") / "_onethrone"


def _folder(find: Callable[[str], Path], name: str) -> Path:
    try:
        return find(name)
    except RuntimeError:
        raise UsageError("cannot find your home directory", remedy="Set the HOME environment variable.") from None
