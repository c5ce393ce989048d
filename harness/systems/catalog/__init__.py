"""The systems that are described by files, each in a folder of its name.  README.md says which file holds what."""

from pathlib import Path

FOLDER = Path(__file__).parent


def systems() -> dict[str, Path]:
    """The system file of each system that runs by name."""
    return {path.parent.name: path for path in sorted(FOLDER.glob("*/system.toml"))}


def log_formats() -> dict[str, Path]:
    """The file of each log format, by name."""
    return {path.parent.name: path for path in sorted(FOLDER.glob("*/log.toml"))}


def descriptions() -> dict[str, Path]:
    """By name, the file that says most about a system: its system file, or else its log format."""
    return log_formats() | systems()


def name_of(path: Path) -> str:
    """The name of the system in a file that states none: that of its folder here, and that of the file elsewhere."""
    return path.parent.name if path.parent.parent == FOLDER else path.stem
