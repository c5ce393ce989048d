"""The systems that there are, by name: entry points of the group `onethrone.systems`, or a plug-in by its place.

    make("zookeeper", settings, ensemble)            an installed plug-in
    make("tests.toys.claimant:Claimant", ...)        a class in a module that can be imported, or is found from here
    make("./thing.toml", ...)                        a file that describes a system (`harness.systems.toml_system`)

A checkout that was not installed again since its pyproject.toml changed is read there, so that it needs no metadata.
"""

from __future__ import annotations

import importlib
import importlib.machinery
import importlib.metadata
import importlib.util
import sys
import tomllib
from functools import cache
from pathlib import Path

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.common import origin
from onethrone.harness.systems.base import Ensemble, System
from onethrone.harness.systems.notation import FILE as FILE  # noqa: PLC0414 - part of this module's interface

GROUP = "onethrone.systems"
DEFAULT = "onethrone"
_DESCRIBED = "onethrone.harness.systems.toml_system.system"
_PYPROJECT = Path(__file__).parents[3] / "pyproject.toml"


@cache
def _places() -> dict[str, str]:
    """The module and class of each plug-in that is known by a name."""
    found = {entry.name: entry.value for entry in importlib.metadata.entry_points(group=GROUP)}
    if _PYPROJECT.is_file():
        project = tomllib.loads(_PYPROJECT.read_text(encoding="utf-8"))["project"]
        found |= project["entry-points"][GROUP]
    return found


def names() -> tuple[str, ...]:
    """Every system that is known by a name."""
    return tuple(sorted(_places()))


def clear_cache() -> None:
    """Look for plug-ins anew: one was installed since."""
    for known in (_places, load, is_simulated):
        known.cache_clear()


def absolute(name: str, folder: Path) -> str:
    """The name by which a system is found from anywhere: a file is named relative to `folder`."""
    return str(folder.resolve() / name) if name.endswith(FILE) else name


class _WorkingDirectory:
    """Finds modules in the working directory, where people have their own plug-ins, after all other places.

    It is not in `sys.path`, because runs from other people are unpacked there, too.  Any library's optional import
    would find a run of the right name.  So the files of a run are imported only as the plug-in that was asked for.
    """

    def __init__(self) -> None:
        self._folders: dict[Path, set[str]] = {}

    def allow(self, module: str) -> None:
        self._folders.setdefault(Path.cwd(), set()).add(module.partition(".")[0])
        if self not in sys.meta_path:
            sys.meta_path.append(self)

    def find_spec(self, name: str, path: object, target: object = None) -> importlib.machinery.ModuleSpec | None:
        for folder, plug_ins in self._folders.items() if path is None else ():
            file = folder / f"{name}.py"
            if origin.is_run(folder / name) and file.is_file():  # a package would take the place of the file
                return importlib.util.spec_from_file_location(name, file)
            allowed = name in plug_ins or not (origin.is_run(folder) or origin.is_run(folder / name))
            if allowed and (spec := importlib.machinery.PathFinder.find_spec(name, [str(folder)])):
                return spec
        return None


_WORKING_DIRECTORY = _WorkingDirectory()


@cache
def load(name: str) -> type[System]:
    """The plug-in.  Raises UsageError where there is none, or where it cannot be imported."""
    if name.endswith(FILE):
        described: type[System] = importlib.import_module(_DESCRIBED).described(Path(name))
        return described
    place = name if ":" in name else _places().get(name)
    if place is None:
        raise UsageError(
            f"there is no {name!r} (there are: {', '.join(names())}; a plug-in of yours is MODULE:CLASS, or FILE.toml)"
        )
    module, _, attribute = place.partition(":")
    if not all(part.isidentifier() for part in module.split(".")):
        raise UsageError(f"{name!r} cannot be imported: a plug-in of yours is MODULE:CLASS")
    if ":" in name:
        _WORKING_DIRECTORY.allow(module)
    try:
        found = importlib.import_module(module)
    except ImportError as error:
        raise UsageError(f"{name!r} cannot be imported: {error}") from None
    plug_in: type[System] | None = getattr(found, attribute, None)
    if not isinstance(plug_in, type) or not hasattr(plug_in, "Settings"):
        raise UsageError(f"{name!r} is not a system: {module} has no class {attribute!r} with Settings")
    return plug_in


def create(name: str, settings: msgspec.Struct | None, ensemble: Ensemble) -> System:
    """The system for this ensemble; `settings` None are its defaults.  Raises UsageError."""
    plug_in = load(name)
    return plug_in(plug_in.Settings() if settings is None else settings, ensemble)


def convert_settings(settings: msgspec.Struct | None, name: str) -> msgspec.Struct | None:
    """Settings of another system for this one: what both have stays, if one's settings are the other's and more."""
    wanted: type[msgspec.Struct] = load(name).Settings
    if settings is None or type(settings) is wanted:
        return settings
    if not (isinstance(settings, wanted) or issubclass(wanted, type(settings))):
        return None
    both = set(settings.__struct_fields__).intersection(wanted.__struct_fields__)
    return wanted(**{key: getattr(settings, key) for key in both})


def with_version(settings: msgspec.Struct | None, name: str, version: str) -> msgspec.Struct:
    """The system's settings, None being its defaults, with this release.  Raises UsageError where it has none."""
    settings = settings or load(name).Settings()
    if "version" not in settings.__struct_fields__:
        raise UsageError(f"{name} has no releases to choose from: leave out @{version}")
    return msgspec.structs.replace(settings, version=version)


@cache
def is_simulated(name: str) -> bool:
    """Whether the simulator runs this system's protocol core.  The name may come from anybody's run, so only
    installed systems are asked."""
    try:
        return name in _places() and create(name, None, Ensemble({})).profile().simulated
    except UsageError:
        return False
