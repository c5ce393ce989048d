"""The system files and log formats that come with plug-ins.

A plug-in offers a folder that has a `system.toml`, a `log.toml`, or both (see plugins/catalog/README.md):

    FOLDER = Path(__file__).parent
    PLUGIN = Plugin(
        name="thing",
        summary="Tests Thing.",
        needs=("system_files",),
        systems=(InstalledFile("thing", FOLDER / "system.toml"),),
        offers=(Offer("system_files", "thing", lambda: FOLDER),),
    )
"""

from __future__ import annotations

from pathlib import Path

from onethrone.extension import offered, offers_to


def _folders() -> dict[str, Path]:
    return {name: offered(load, Path) for name, load in sorted(offers_to("system_files").items())}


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
    """Returns the default name for a system file: the name under which its folder is offered, or else its own stem."""
    return next((name for name, folder in _folders().items() if folder == path.parent), path.stem)
