"""Finds a system's plug-in: by its name, by its class, or by its file.

    create("zookeeper", settings, ensemble)          built in, or an entry point in the group `onethrone.systems`
    create("mongodb", ...)                           a TOML system of the catalog: `catalog/mongodb/system.toml`
    create("tests.toys.claimant:Claimant", ...)      a class in an importable module, or in the working directory
    create("./thing.toml", ...)                      a TOML system (`harness.systems.toml_system`)

A built-in system is not registered anywhere.  The system `my-store` is the class `MyStore` in `my_store_system.py` of
this package, or in `my_store/system.py` if it has several files.  The case of the class's name does not matter.
"""

from __future__ import annotations

import contextlib
import importlib
import importlib.machinery
import importlib.metadata
import importlib.util
import inspect
import os
import re
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.common import provenance, toml
from onethrone.harness.systems import catalog, conformance, kubernetes_files, oldest_releases
from onethrone.harness.systems.interface import Ensemble, System, SystemSettings, Versioned
from onethrone.harness.systems.logs.log_formats import LogFormat, SupportsImport
from onethrone.harness.systems.notation import COMPOSE_NAMES, FILES, NO_IMAGES, is_compose_file
from onethrone.harness.systems.notation import FILE as FILE  # noqa: PLC0414 - part of this module's interface

GROUP = "onethrone.systems"
DEFAULT = "onethrone"
_LEASE = "onethrone.harness.systems.lease.system"
"""Imported by name, like any plug-in, because it looks up its store here."""
_COMPOSE = "onethrone.harness.systems.compose.system"
"""Likewise: it looks up the system that its members are."""
_FILE_LOADERS = ("compose", "lease", "toml_system")
"""The folders whose `system.py` builds plug-ins from files, and is none itself."""


@cache
def _built_ins() -> dict[str, str]:
    """The module of each built-in system, by name."""
    package = Path(__file__).parent
    modules = {file.stem.removesuffix("_system"): file.stem for file in package.glob("*_system.py")}
    modules |= {file.parent.name: f"{file.parent.name}.system" for file in package.glob("*/system.py")}
    return {
        name.replace("_", "-"): f"{__package__}.{module}"
        for name, module in modules.items()
        if name not in _FILE_LOADERS
    }


@cache
def _plug_ins() -> dict[str, str]:
    """`MODULE:CLASS` of each installed system in Python, by name.  No package can take the place of a built-in one."""
    targets = {entry.name: entry.value for entry in importlib.metadata.entry_points(group=GROUP)}
    return targets | {name: f"{module}:{name.title().replace('-', '')}" for name, module in _built_ins().items()}


@cache
def _catalog() -> dict[str, Path]:
    """The file of each system of the catalog, by name.  An installed plug-in of the same name takes its place."""
    return {name: file for name, file in catalog.systems().items() if name not in _plug_ins()}


def names() -> tuple[str, ...]:
    """The names of all installed systems, including those of the catalog."""
    return tuple(sorted({*_plug_ins(), *_catalog()}))


def in_catalog(name: str) -> bool:
    """Whether this is the name of a TOML system that comes with Onethrone."""
    return name in _catalog()


def file_of(name: str) -> Path | None:
    """The file of a TOML system, given its path or its name in the catalog.  None for any other system."""
    return Path(name) if name.endswith(FILES) else _catalog().get(name)


def is_lease(name: str) -> bool:
    """Whether this is the path of a TOML system whose candidates compete for a lease.  Nothing is validated."""
    return _has_key(name, "store") and not _has_key(name, "compose")


def is_compose(name: str) -> bool:
    """Whether this is the path of a Compose file, or of a TOML system that names one.  Nothing is validated."""
    return is_compose_file(name) or _has_key(name, "compose")


@cache
def member_hosts(name: str) -> tuple[str, ...]:
    """The hosts of a Compose file's members.  Empty for any other system, and for a file that cannot be loaded."""
    try:
        return load(name).member_hosts if is_compose(name) else ()  # type: ignore[attr-defined]
    except UsageError:
        return ()


def compose_file_in(name: str) -> str:
    """The Compose file in the folder of this name, or else the name itself.  An installed system keeps its name.

    Raises UsageError if the name can only be a path, and the folder has no such file; or if it is for Kubernetes.
    """
    if not name or name in names():
        return name
    path = next(filter(os.path.isfile, (os.path.join(name, file) for file in COMPOSE_NAMES)), "")
    if not path:
        refuse_kubernetes(name)
    if not path and os.path.isdir(name) and (name.startswith((".", "/")) or name.endswith("/")):
        raise UsageError(
            f"found no Compose file in this folder (looked for {', '.join(COMPOSE_NAMES)})",
            where=name,
            remedy="Give the path of the file itself.",
        )
    return path or name


def refuse_kubernetes(text: str, folder: Path = Path()) -> None:
    """Raises UsageError if one of the systems in this text is the path of a manifest or a chart, from `folder`."""
    for part in text.split(","):
        name = re.sub(r"^[\w.-]+=", "", part.strip())
        if name and name not in names():
            kubernetes_files.refuse(folder / name)


def _has_key(name: str, key: str) -> bool:
    try:
        return name.endswith(FILE) and key in toml.read(Path(name), noun="system file")
    except UsageError:
        return False


def absolute(name: str, folder: Path) -> str:
    """A name that works from any directory.  The path of a TOML system is resolved against `folder`."""
    return str(folder.resolve() / name) if name.endswith(FILES) else name


class _WorkingDirectory:
    """Finds modules in the working directory, where users keep their own plug-ins, after all other locations.

    The directory is not on `sys.path`, because other people's runs are unpacked there, too, and any library's optional
    import could pick up a run with the right name.  A run's files are imported only if they are the named plug-in.
    """

    def __init__(self) -> None:
        self._folders: dict[Path, set[str]] = {}

    def allow(self, module: str, folder: Path) -> None:
        self._folders.setdefault(folder, set()).add(module.partition(".")[0])
        if self not in sys.meta_path:
            sys.meta_path.append(self)

    def find_spec(self, name: str, path: object, target: object = None) -> importlib.machinery.ModuleSpec | None:
        for folder, plug_ins in self._folders.items() if path is None else ():
            file = folder / f"{name}.py"
            if provenance.is_run(folder / name) and file.is_file():  # a package would shadow the file
                return importlib.util.spec_from_file_location(name, file)
            allowed = name in plug_ins or not (provenance.is_run(folder) or provenance.is_run(folder / name))
            if allowed and (spec := importlib.machinery.PathFinder.find_spec(name, [str(folder)])):
                return spec
        return None


allow_imports = _WorkingDirectory().allow
"""Lets Python find this module of the user's in a folder, and the modules beside it."""


def no_such_system(name: str) -> UsageError:
    """The error for a name that stands for no system."""
    known = f"available: {', '.join(names())}; for your own system, use FILE.toml or MODULE:CLASS"
    is_word = name.replace("-", "_").isidentifier()
    return UsageError(f"unknown system {name!r} ({known})" + ("" if is_word else f". {NO_IMAGES}"))


@cache
def load(name: str) -> type[System]:
    """Import a plug-in.  Raises UsageError if it does not exist, cannot be imported, or is no system."""
    if builder := _LEASE if is_lease(name) else _COMPOSE if is_compose(name) else "":
        loader: Callable[[Path], type[System]] = importlib.import_module(builder).load_class
        return loader(Path(name))
    if file := file_of(name):
        from onethrone.harness.systems.toml_system.system import load_class  # RE2 is slow to import

        return load_class(file)
    target = name if ":" in name else _plug_ins().get(name)
    if target is None and os.path.isfile(name + FILE):
        raise UsageError(f"unknown system {name!r} (did you mean the file {name}{FILE}?)")
    if target is None or target.partition(":")[2][:1].isdigit():  # no class, but the tag of an image
        raise no_such_system(name)
    module, _, attribute = target.partition(":")
    if not all(part.isidentifier() for part in module.split(".")):
        raise UsageError(f"{name!r} cannot be imported: a plug-in must be written as MODULE:CLASS")
    if ":" in name:
        allow_imports(module, Path.cwd())
    with conformance.user_code(f"importing {name!r}", module):
        try:
            imported = importlib.import_module(module)
        except ImportError as error:
            hint = f". {NO_IMAGES}" if error.name == module and attribute.islower() else ""  # "redis:latest"
            raise UsageError(f"{name!r} cannot be imported: {error}{hint}") from None
    if name in _built_ins():
        classes = {own.lower(): own for own, _ in inspect.getmembers(imported, inspect.isclass)}
        attribute = classes.get(attribute.lower(), attribute)
    plug_in: type[System] | None = getattr(imported, attribute, None)
    if not isinstance(plug_in, type):
        raise UsageError(f"{name!r} is not a valid system plug-in: {module} has no class {attribute!r}")
    conformance.check_class(name, plug_in)
    return plug_in


def create(name: str, settings: SystemSettings | None, ensemble: Ensemble) -> System:
    """Instantiate a system for an ensemble.  With `settings` None it has its defaults.  Raises UsageError."""
    plug_in = load(name)
    oldest_releases.require_for_settings(plug_in, settings)
    with conformance.user_code(f"creating {name!r}", plug_in.__module__):
        system = plug_in(plug_in.Settings() if settings is None else settings, ensemble)
    if not plug_in.__module__.startswith(f"{__package__}."):  # commands read a profile before they check their plan
        conformance.check_profile(system)
    return system


def convert_settings(settings: SystemSettings | None, name: str) -> SystemSettings | None:
    """Convert another system's settings.  Shared fields carry over if one class of settings extends the other.

    Between two files of one TOML system, such as a run's copy and your corrected one, the changed settings carry over.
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
    """`defaults` with each setting that `other` has changed, if it has the same type here."""
    changes = msgspec.structs.asdict(other).items() - msgspec.structs.asdict(type(other)()).items()
    fitting = {key: value for key, value in changes if type(value) is type(getattr(defaults, key, None))}
    return msgspec.structs.replace(defaults, **fitting)


def with_version(settings: SystemSettings | None, name: str, version: str) -> SystemSettings:
    """The settings, or the system's defaults, with this release.  Raises UsageError if it has no releases."""
    settings = settings or load(name).Settings()
    if "version" not in settings.__struct_fields__:
        raise UsageError(f"{name} does not support choosing a version; remove @{version}")
    return msgspec.structs.replace(settings, version=version)


@cache
def is_simulated(name: str) -> bool:
    """Whether the simulator runs this system's protocol core.

    The name may come from an untrusted run, so only installed systems are loaded.
    """
    try:
        return name in _plug_ins() and create(name, None, Ensemble({})).profile().features.simulated
    except UsageError:
        return False


def has_releases(name: str) -> bool:
    """Whether `NAME@VERSION` and `bisect` can fetch this system's releases.  Only installed systems are loaded."""
    try:
        return name in names() and issubclass(load(name), Versioned)
    except UsageError:
        return False


@cache
def log_formats() -> tuple[LogFormat, ...]:
    """The formats that `import` recognizes.  An installed plug-in that cannot be loaded offers none."""
    from onethrone.harness.systems.toml_system.log_format import built_in  # RE2 is slow to import

    formats: list[LogFormat] = []
    for name in sorted(_plug_ins()):
        with contextlib.suppress(UsageError):
            if issubclass(plug_in := load(name), SupportsImport):
                formats.append(plug_in.log_format())
    return (*formats, *built_in().values())


def log_format(name: str) -> LogFormat:
    """The format of a system's log, by its name, its class or its file.  Raises UsageError if there is none."""
    formats = {known.name: known for known in log_formats()}
    if name in formats:
        return formats[name]
    if name.endswith(FILE) or in_catalog(name):
        from onethrone.harness.systems.toml_system import log_format as toml_format

        return toml_format.load(_catalog().get(name) or Path(name), run_as=name if in_catalog(name) else "")
    if ":" in name and issubclass(plug_in := load(name), SupportsImport):
        return plug_in.log_format()
    refuse_kubernetes(name)
    raise UsageError(
        f"the logs of {name!r} cannot be imported",
        remedy=f"Use one of {', '.join(sorted(formats))}, a system file (TOML), or a plug-in that implements "
        "log_format().",
    )
