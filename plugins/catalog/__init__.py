"""The built-in systems that are defined by TOML files, one folder per system. README.md explains the files."""

from pathlib import Path

FOLDER = Path(__file__).parent


def systems() -> dict[str, Path]:
    """Returns the system files that can start their servers, by name. The others only say how to check a system."""
    return {name: path for name, path in descriptions().items() if b"\nstart = " in path.read_bytes()}


def log_formats() -> dict[str, Path]:
    """Returns the path of each log format's `log.toml`, by name."""
    return {path.parent.name: path for path in sorted(FOLDER.glob("*/log.toml"))}


def descriptions() -> dict[str, Path]:
    """Returns the path of every `system.toml` in the catalog, by the system's name."""
    return {path.parent.name: path for path in sorted(FOLDER.glob("*/system.toml"))}


def name_of(path: Path) -> str:
    """Returns the default name for a system file: its folder's name in the catalog, and its own stem elsewhere."""
    return path.parent.name if path.parent.parent == FOLDER else path.stem
