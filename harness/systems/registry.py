"""Finds a system: by its name, by its class, or by its file.

create("onethrone", settings, ensemble)          the built-in server
create("mongodb", ...)                           a class or a system file in a plug-in's `systems`
create("tests.toys.claimant:Claimant", ...)      a class in an importable module, or in the working directory
create("./thing.toml", ...)                      a file for one of the plug-ins' `system_loaders`
"""

from __future__ import annotations

import contextlib
import importlib
import importlib.machinery
import importlib.metadata
import importlib.util
import os
import re
import sys
from functools import cache, lru_cache, partial
from pathlib import Path

import msgspec

from onethrone.declarations.systems import InstalledFile, SystemLoader, Unlisted
from onethrone.extension import ExtensionPoint, Lazy, Loader, Named, unambiguous
from onethrone.harness import UsageError
from onethrone.harness.systems import conformance, oldest_releases
from onethrone.harness.systems.interface import Ensemble, System, SystemSettings, Versioned
from onethrone.harness.systems.logs.log_formats import LogFormat, LogFormatFiles, SupportsImport
from onethrone.harness.systems.notation import FILE as FILE  # noqa: PLC0414 - part of this module's interface
from onethrone.harness.systems.notation import NO_IMAGES, has_file_suffix
from onethrone.harness.util.filesystem import provenance
from onethrone.harness.util.filesystem.saved_copies import content_of
from onethrone.harness.util.formats import toml

SYSTEMS: ExtensionPoint[Named[type[System]] | InstalledFile] = ExtensionPoint("systems")
SYSTEM_LOADERS: ExtensionPoint[SystemLoader[type[System]]] = ExtensionPoint("system_loaders")
LOG_FORMATS: ExtensionPoint[Loader[LogFormatFiles]] = ExtensionPoint("log_formats")
DEFAULT = "onethrone"


def _class_named(name: str) -> tuple[str, Loader[type[System]]] | None:
    """Returns the plug-in and the loader of a system in Python. A plug-in cannot replace the built-in server."""
    if name == DEFAULT:
        return "", Lazy("onethrone.harness.systems.onethrone_system:Onethrone")
    return unambiguous(
        (plugin, system) for plugin, system in SYSTEMS.installed() if system.name == name and isinstance(system, Named)
    ).get(name)


def _file_named(name: str) -> tuple[str, Loader[Path]] | None:
    """Returns the plug-in and the path of an installed system file, unless a class has the same name."""
    if _class_named(name):
        return None
    return unambiguous(
        (plugin, Named(name, partial(Path, system.path)))
        for plugin, system in SYSTEMS.installed()
        if system.name == name and isinstance(system, InstalledFile)
    ).get(name)


def names() -> tuple[str, ...]:
    """Returns the sorted names of all installed systems."""
    listed = {system.name for _, system in SYSTEMS.installed() if not isinstance(system, Unlisted)}
    return tuple(sorted({DEFAULT, *listed}))


def is_installed_file(name: str) -> bool:
    """Returns True if this is the name of a system file that comes with a plug-in."""
    return _file_named(name) is not None


def file_of(name: str) -> Path | None:
    """Returns the file that describes a system, given its path or its name. Returns None for a system in Python."""
    if has_file_suffix(name):
        return Path(name)
    installed = _file_named(name)
    return installed[1]() if installed else None


def _loader_and_plugin(name: str) -> tuple[SystemLoader[type[System]] | None, str]:
    if file := file_of(name):
        for plugin, loader in sorted(SYSTEM_LOADERS.installed(), key=lambda pair: pair[1].rank):
            # An installed file is a plain system file, and its name has no suffix, so it is not read for keys.
            if file.name.lower().endswith(loader.suffixes) or (loader.key and _has_key(name, loader.key)):
                return loader, plugin
    return None, ""


def loader_of(name: str) -> SystemLoader[type[System]] | None:
    """Returns the loader for a system's file, or None if there is none. The file is not validated."""
    return _loader_and_plugin(name)[0]


def plugins_of(name: str) -> tuple[str, ...]:
    """Returns the plug-in that declares a system, and the one that loads its file, as far as there are any.

    Nothing is imported or validated, so the name may come from an untrusted run.
    """
    declared = _class_named(name) or _file_named(name)
    owner = declared[0] if declared else ""
    return tuple(filter(None, (owner, _loader_and_plugin(name)[1])))


def has_other_hosts(name: str) -> bool:
    """Returns True if the system's file asks for hosts that run something other than a server."""
    loader = loader_of(name)
    return loader is not None and loader.has_other_hosts


def sets_hosts(name: str) -> bool:
    """Returns True if the system's file decides how many hosts a run has."""
    loader = loader_of(name)
    return loader is not None and loader.sets_hosts


def member_hosts(name: str) -> tuple[str, ...]:
    """Returns the names that a system's file gives to the first hosts. Empty if it gives none, or if loading fails."""
    try:
        return getattr(load(name), "member_hosts", ()) if sets_hosts(name) else ()
    except UsageError:
        return ()


def file_in_folder(name: str) -> str:
    """Returns the path of the system's file if `name` is a folder that has one, and otherwise `name` itself.

    The name of an installed system is never taken for a folder. Raises UsageError if the name is clearly the path of a
    folder without such a file, or if a loader refuses it.
    """
    if not name or name in names():
        return name
    nouns = {file: loader.noun for _, loader in SYSTEM_LOADERS.installed() for file in loader.names_in_folder}
    for file in nouns:
        if os.path.isfile(path := os.path.join(name, file)):
            return path
    refuse_unsupported(name)
    if nouns and os.path.isdir(name) and (name.startswith((".", "/")) or name.endswith("/")):
        raise UsageError(
            f"found no {' or '.join(dict.fromkeys(nouns.values()))} in this folder (looked for {', '.join(nouns)})",
            where=name,
            remedy="Give the path of the file itself.",
        )
    return name


def refuse_unsupported(text: str, folder: Path = Path()) -> None:
    """Raises UsageError if the user named a file or folder that has to be tested in another way than as a system.

    `text` is a value of `--system`, which may list several systems. Relative paths in it are resolved against `folder`.
    """
    for part in text.split(","):
        name = re.sub(r"^[\w.-]+=", "", part.strip())
        if name and name not in names():
            refuse_path(folder / name)
            if "." in name and os.path.isfile(folder / name) and not has_file_suffix(name):
                raise UsageError(
                    f"{name}: the file name must end in {FILE} for a system file, or in .yaml for a Compose file"
                )


def refuse_path(path: Path) -> None:
    """Like `refuse_unsupported`, for a single file or folder."""
    for _, loader in SYSTEM_LOADERS.installed():
        if loader.refuse:
            loader.refuse(path)


def _has_key(name: str, key: str) -> bool:
    """Returns True if `name` is the path of a readable TOML file that has this top-level key."""
    try:
        return name.lower().endswith(FILE) and key in _keys_in(name, content_of(Path(name)))
    except UsageError:
        return False


@lru_cache(maxsize=32)
def _keys_in(name: str, _content: bytes) -> frozenset[str]:
    # Planning one run asks dozens of times. The content is part of the cache's key, because the file may be edited.
    return frozenset(toml.read(Path(name), noun="system file"))


def absolute(name: str, folder: Path) -> str:
    """Returns a system name that works from any directory. A file's path is made absolute, starting from `folder`."""
    return str(folder.resolve() / name) if has_file_suffix(name) else name


class _WorkingDirectory:
    """Finds modules in the working directory, where users keep their own plug-ins, after all other locations.

    The directory is not on `sys.path`, because other people's runs are unpacked there, too, and any library's optional
    import could pick up a run with the right name.  A run's files are imported only if they are the named plug-in.
    """

    def __init__(self) -> None:
        self._folders: dict[Path, set[str]] = {}

    def allow(self, module: str, folder: Path) -> None:
        """Makes modules in `folder` importable. The plug-in `module` is importable even if it is part of a run."""
        self._folders.setdefault(folder, set()).add(module.partition(".")[0])
        if self not in sys.meta_path:
            sys.meta_path.append(self)

    def find_spec(self, name: str, path: object, target: object = None) -> importlib.machinery.ModuleSpec | None:
        """Finds a top-level module in the allowed folders, or returns None. Python's import system calls this."""
        if path is not None:  # a submodule is found through its package
            return None
        for folder, plug_ins in self._folders.items():
            file = folder / f"{name}.py"
            if provenance.is_run(folder / name) and file.is_file():  # a package would shadow the file
                return importlib.util.spec_from_file_location(name, file)
            allowed = name in plug_ins or not (provenance.is_run(folder) or provenance.is_run(folder / name))
            if allowed and (spec := importlib.machinery.PathFinder.find_spec(name, [str(folder)])):
                return spec
        return None


allow_imports = _WorkingDirectory().allow
"""Lets Python import a user's module from a folder, along with the other modules in that folder."""


def no_such_system(name: str) -> UsageError:
    """Returns the error for an unknown system name, which lists the available systems."""
    known = f"available: {', '.join(names())}; for your own system, use FILE.toml or MODULE:CLASS"
    is_word = name.replace("-", "_").isidentifier()
    return UsageError(f"unknown system {name!r} ({known})" + ("" if is_word else f". {NO_IMAGES}"))


@cache
def load(name: str) -> type[System]:
    """Returns the plug-in class for a system's name, file or `MODULE:CLASS`.

    Raises UsageError if it does not exist, cannot be imported, or is not a valid plug-in.
    """
    if file := file_of(name):
        loader = loader_of(name)
        if loader is None or loader.load is None:
            remedy = "Install the plug-in for this type of file (see docs/plug-ins.md)."
            raise UsageError("no installed plug-in can load this file", where=str(file), remedy=remedy)
        return loader.load(file)
    if declared := _class_named(name):
        _, load_named = declared
        with conformance.user_code(f"importing {name!r}", getattr(load_named, "__module__", __name__)):
            named = load_named()
        conformance.check_class(name, named)
        return named
    if ":" not in name and os.path.isfile(name + FILE):
        raise UsageError(f"unknown system {name!r} (did you mean the file {name}{FILE}?)")
    if ":" not in name or name.partition(":")[2][:1].isdigit():  # an image tag, as in "redis:7"
        raise no_such_system(name)
    return _import_class(name)


def _import_class(name: str) -> type[System]:
    module, _, attribute = name.partition(":")
    if not all(part.isidentifier() for part in module.split(".")):
        raise UsageError(f"{name!r} cannot be imported: a plug-in must be written as MODULE:CLASS")
    allow_imports(module, Path.cwd())
    with conformance.user_code(f"importing {name!r}", module):
        try:
            imported = importlib.import_module(module)
        except ImportError as error:
            hint = f". {NO_IMAGES}" if error.name == module and attribute.islower() else ""  # "redis:latest"
            raise UsageError(f"{name!r} cannot be imported: {error}{hint}") from None
    plug_in: type[System] | None = getattr(imported, attribute, None)
    if not isinstance(plug_in, type):
        raise UsageError(f"{name!r} is not a valid system plug-in: {module} has no class {attribute!r}")
    conformance.check_class(name, plug_in)
    return plug_in


def create(name: str, settings: SystemSettings | None, ensemble: Ensemble) -> System:
    """Creates the named system for a cluster. If `settings` is None, the defaults are used. Raises UsageError."""
    plug_in = load(name)
    oldest_releases.require_for_settings(plug_in, settings)
    with conformance.user_code(f"creating {name!r}", plug_in.__module__):
        system = plug_in(plug_in.Settings() if settings is None else settings, ensemble)
    if not plug_in.__module__.startswith("onethrone."):  # commands read a profile before they check their plan
        conformance.check_profile(system)
    return system


def convert_settings(settings: SystemSettings | None, name: str) -> SystemSettings | None:
    """Converts another system's settings for the system `name`. Returns None if the two are unrelated.

    Shared fields carry over if one settings class extends the other. Between two files for the same system, such as a
    run's copy and your corrected version, the settings that differ from their defaults carry over.
    """
    target_type: type[SystemSettings] = load(name).Settings
    if settings is None or type(settings) is target_type:
        return settings
    if getattr(settings, "SYSTEM", None) == getattr(target_type, "SYSTEM", ""):
        return _with_changes(target_type(), settings)
    if not (isinstance(settings, target_type) or issubclass(target_type, type(settings))):
        return None
    shared = set(settings.__struct_fields__).intersection(target_type.__struct_fields__)
    return target_type(**{key: getattr(settings, key) for key in shared})


def _with_changes(defaults: SystemSettings, other: SystemSettings) -> SystemSettings:
    """Returns `defaults`, updated with each setting that `other` changed from its own default, if the types match."""
    changes = msgspec.structs.asdict(other).items() - msgspec.structs.asdict(type(other)()).items()
    fitting = {key: value for key, value in changes if type(value) is type(getattr(defaults, key, None))}
    return msgspec.structs.replace(defaults, **fitting)


def with_version(settings: SystemSettings | None, name: str, version: str) -> SystemSettings:
    """Returns the settings, or the system's defaults, with `version` set. Raises UsageError if there is no such key."""
    settings = settings or load(name).Settings()
    if "version" not in settings.__struct_fields__:
        raise UsageError(f"{name} does not support choosing a version; remove @{version}")
    return msgspec.structs.replace(settings, version=version)


@cache
def is_simulated(name: str) -> bool:
    """Returns True if the simulator can run this system's protocol core.

    The name may come from an untrusted run, so only installed systems are loaded.
    """
    try:
        return bool(_class_named(name)) and create(name, None, Ensemble({})).profile().features.simulated
    except UsageError:
        return False


def has_releases(name: str) -> bool:
    """Returns True if this is an installed system whose releases `NAME@VERSION` can fetch."""
    try:
        return name in names() and issubclass(load(name), Versioned)
    except UsageError:
        return False


def _log_format_files() -> list[LogFormatFiles]:
    return [load() for _, load in LOG_FORMATS.installed()]


@cache
def _format_of(system: type[SupportsImport]) -> LogFormat:
    return system.log_format()  # cached, because callers compare formats by identity


def log_formats() -> tuple[LogFormat, ...]:
    """Returns the log formats of all installed systems. Systems that cannot be loaded are skipped."""
    formats: list[LogFormat] = []
    for name in filter(_class_named, names()):
        with contextlib.suppress(UsageError):
            if issubclass(plug_in := load(name), SupportsImport):
                importable: type = plug_in  # mypy takes the narrowed class for unhashable
                formats.append(_format_of(importable))
    for files in _log_format_files():
        formats += files.installed()
    return tuple(formats)


def log_format(name: str) -> LogFormat:
    """Returns the log format for a system's name, file or `MODULE:CLASS`. Raises UsageError if it has none."""
    formats = {known.name: known for known in log_formats()}
    if name in formats:
        return formats[name]
    if file := file_of(name):
        for files in _log_format_files():
            if found := files.load(file, name if is_installed_file(name) else ""):
                return found
    if ":" in name and issubclass(plug_in := load(name), SupportsImport):
        return plug_in.log_format()
    refuse_unsupported(name)
    raise UsageError(
        f"the logs of {name!r} cannot be imported",
        remedy=f"Use one of {', '.join(sorted(formats))}, a system file (TOML), or a plug-in that implements "
        "log_format().",
    )
