"""The systems that are described by files, each in a folder of its name.  README.md says which file holds what."""

from pathlib import Path

FOLDER = Path(__file__).parent


def systems() -> dict[str, Path]:
    """Those of `descriptions` that run by name.  The others say how to judge a system, and not how to start it."""
    return {name: path for name, path in descriptions().items() if b"\nstart = " in path.read_bytes()}


def log_formats() -> dict[str, Path]:
    """The file of each log format, by name."""
    return {path.parent.name: path for path in sorted(FOLDER.glob("*/log.toml"))}


def descriptions() -> dict[str, Path]:
    """The system file of each system, by name."""
    return {path.parent.name: path for path in sorted(FOLDER.glob("*/system.toml"))}


def name_of(path: Path) -> str:
    """The name of the system in a file that states none: that of its folder here, and that of the file elsewhere."""
    return path.parent.name if path.parent.parent == FOLDER else path.stem
