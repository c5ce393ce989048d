"""The system files and log formats that come with plug-ins.

A plug-in declares a `system.toml`, and may keep a `log.toml` next to it (see plugins/catalog/README.md):

    FOLDER = Path(__file__).parent
    PLUGIN = Plugin(
        name="thing",
        summary="Tests Thing.",
        needs=("system_files",),
        systems=(InstalledFile("thing", FOLDER / "system.toml"),),
    )
"""

from __future__ import annotations

import re
from pathlib import Path

from onethrone import extension, plugins
from onethrone.declarations.systems import InstalledFile
from onethrone.harness.systems import registry


def _folders() -> dict[str, Path]:
    """Returns the folder of each system and log format, by name."""
    folders = {}
    if "catalog" in extension.installed():  # it also has folders without a system that can be started
        folders = {file.parent.name: file.parent for file in Path(plugins.__file__).parent.glob("catalog/*/*.toml")}
    for _, system in registry.SYSTEMS.installed():
        if isinstance(system, InstalledFile) and system.path.name == "system.toml":
            folders[system.name] = system.path.parent
    return dict(sorted(folders.items()))


def _files(file_name: str) -> dict[str, Path]:
    return {name: folder / file_name for name, folder in _folders().items() if (folder / file_name).is_file()}


def systems() -> dict[str, Path]:
    """Returns the system files that can start their servers, by name. The others only say how to check a system."""
    return {name: path for name, path in descriptions().items() if b"\nstart = " in path.read_bytes()}


def log_formats() -> dict[str, Path]:
    """Returns the path of each log format's `log.toml`, by name."""
    return _files("log.toml")


def descriptions() -> dict[str, Path]:
    """Returns the path of every `system.toml`, by the system's name."""
    return _files("system.toml")


def name_of(path: Path) -> str:
    """Returns the default name for a system file: the name of its installed system, or else `default_name`."""
    return next((name for name, folder in _folders().items() if folder == path.parent), default_name(path))


def default_name(path: Path) -> str:
    """Returns a valid name for a system that is as close as possible to the name of its file.

    >>> default_name(Path("etcd-3.5.toml")), default_name(Path("my thing (1).toml")), default_name(Path("系统.toml"))
    ('etcd-3-5', 'my-thing-1', 'system')
    """
    return "-".join(re.findall(r"[A-Za-z0-9_-]+", path.stem)).lstrip("-_")[:31] or "system"
