"""The notation for a system under test, in options and in plans.  Parsing it imports no plug-in.

    zookeeper                      an installed system
    nats@2.12.3                    this release, where the system has a setting `version`
    etcd/election_ms=500           with settings: each value is TOML, or an unquoted string
    ./thing.toml                   a TOML system, which takes a release and settings in the same way
    compose.yaml                   a Compose file; an option may also give its folder
    package.module:Class           a plug-in
    zookeeper,n3=onethrone         a mixed cluster: n3 runs another system, or another release
    n1=zookeeper,n2=onethrone      the same, where the other hosts keep the system of the plan

Where a command takes several clusters, each system without a host starts the next cluster.

    >>> parse("nats@2.12.3/streams=2")
    SystemSpec(name='nats', version='2.12.3', settings=('streams=2',))
    >>> [str(ensemble) for ensemble in parse_ensembles("zookeeper,n3=onethrone,./thing.toml")]
    ['zookeeper,n3=onethrone', './thing.toml']
"""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from onethrone.harness import UsageError

FILE = ".toml"
"""The suffix of a system file."""

FILES = (FILE, ".yaml", ".yml")
"""The suffixes that make a name a file. A plug-in's `system_loaders` decide how the file is read."""

NO_IMAGES = "To test a container image, use it in a Compose file or a system file (see docs/compose.md)"

_EXAMPLE = "name one system for the cluster, and optionally another for individual hosts, as in zookeeper,n3=onethrone"
_SYSTEM = re.compile(r"([^=]*?\.(?:toml|ya?ml)|[^@/=]+)(?:@([^@/=]+))?(?:/(.*))?", re.DOTALL | re.IGNORECASE)
_HOST = re.compile(r"([^@/=]*)=(.*)", re.DOTALL)
_NEXT_SETTING = re.compile(r"/(?=\w[\w.-]*=)")  # a value may be a path


class SystemSpec(NamedTuple):
    """One system: its name, class or file; its release ("" for the default); and its settings, each KEY=VALUE."""

    name: str
    version: str = ""
    settings: tuple[str, ...] = ()

    def __str__(self) -> str:
        return "/".join([f"{self.name}@{self.version}" if self.version else self.name, *self.settings])


class EnsembleSpec(NamedTuple):
    """The systems of one cluster: the default system (None if it is not named), and the exceptions by host."""

    default: SystemSpec | None
    by_host: dict[str, str]

    def __str__(self) -> str:
        default = [str(self.default)] if self.default else []
        return ",".join([*default, *(f"{host}={system}" for host, system in self.by_host.items())])


def has_file_suffix(text: str) -> bool:
    """Returns True if the text ends in one of `FILES`, in upper or lower case."""
    return text.lower().endswith(FILES)


def is_file(text: str) -> bool:
    """Returns True if the whole text is the path of a file that describes a system.

    A path that contains a comma or `=` counts only if the file exists.
    """
    return has_file_suffix(text) and (not {",", "="} & set(text) or os.path.isfile(text))


def parse(text: str) -> SystemSpec:
    """Parses one system, such as "nats@2.12.3/streams=2". Raises UsageError."""
    if is_file(text):
        return SystemSpec(text)
    match = _SYSTEM.fullmatch(text)
    if match is None:
        raise UsageError(
            f"{text!r} is not a valid system; expected NAME, NAME@VERSION, NAME/KEY=VALUE, FILE.toml or FILE.yaml. "
            f"{NO_IMAGES}"
        )
    name, version, settings = match.groups("")
    return SystemSpec(name, version, tuple(_NEXT_SETTING.split(settings)) if settings else ())


def parse_for_host(text: str) -> SystemSpec:
    """Parses the system of a single host. Raises UsageError if it is invalid or has settings."""
    system = parse(text)
    if system.settings:
        raise UsageError(
            f"{text!r}: settings cannot be given for a single host; add them to the system of the whole cluster"
        )
    return system


def parse_ensembles(text: str) -> list[EnsembleSpec]:
    """Parses the systems of one or more clusters. Raises UsageError.

    Each system without a host starts a new cluster.
    """
    ensembles = [EnsembleSpec(None, {})]
    parts = [text] if is_file(text) else [part.strip() for part in text.split(",")]
    for part in parts:
        match = None if is_file(part) else _HOST.fullmatch(part)
        host, system = (match[1].strip(), match[2].strip()) if match else ("", part)
        if not system or (match and not host):
            raise UsageError(f"{text!r} is missing a host or a system in {part!r}; {_EXAMPLE}")
        last = ensembles[-1]
        if host in last.by_host:
            raise UsageError(f"{text!r} assigns two systems to {host}; {_EXAMPLE}")
        if host:
            last.by_host[host] = str(parse_for_host(system))
        elif last.default is None:
            ensembles[-1] = last._replace(default=parse(system))
        else:
            ensembles.append(EnsembleSpec(parse(system), {}))
    return ensembles


def parse_ensemble(text: str) -> EnsembleSpec:
    """Parses the systems of exactly one cluster, such as "zookeeper,n3=onethrone". Raises UsageError."""
    ensemble, *others = parse_ensembles(text)
    if others:
        raise UsageError(f"{text!r} names two systems for the whole cluster; {_EXAMPLE}")
    return ensemble


def name_in(text: str) -> str:
    """Returns a system's name without its release and settings, or the text itself if it cannot be parsed."""
    try:
        return parse(text).name
    except UsageError:
        return text


def file_in(text: str) -> str:
    """Returns the path if the text names a single file, and "" otherwise.

    The path may be followed by a release and settings.
    """
    name = name_in(text)
    return name if is_file(name) and "," not in text.removeprefix(name) else ""


def files_in(text: str) -> list[str]:
    """Returns the paths of all files in the notation for a system or a cluster."""
    return list(dict.fromkeys(filter(None, (file_in(system) for _, system in _parts(text)))))


def with_files(text: str, rename: Callable[[str], str]) -> str:
    """Returns the notation for a system or a cluster, with the path of each file replaced by `rename(path)`.

    >>> with_files("thing.toml,n3=thing.toml@1.2", "/srv/{}".format)
    '/srv/thing.toml,n3=/srv/thing.toml@1.2'
    """
    return with_files_of(text, lambda system: rename(system.name))


def with_files_of(text: str, path_of: Callable[[SystemSpec], str]) -> str:
    """Returns the notation with each file's path replaced by `path_of(system)`, which can also use the settings."""

    def renamed(system: str) -> str:
        file = file_in(system)
        return path_of(parse(system)) + system.removeprefix(file) if file else system

    return ",".join(host + renamed(system) for host, system in _parts(text)) if files_in(text) else text


def _parts(text: str) -> list[tuple[str, str]]:
    """Splits the notation for a cluster into pairs of a prefix ("HOST=" or "") and a system."""
    parts = [text] if file_in(text) else [part.strip() for part in text.split(",")]
    matches = [None if is_file(part) else _HOST.fullmatch(part) for part in parts]
    return [(f"{m[1]}=", m[2].strip()) if m else ("", part) for m, part in zip(matches, parts, strict=True)]


def settings_table(settings: Iterable[str], strings: Collection[str] = ()) -> dict[str, Any]:
    """Parses KEY=VALUE settings into a dict. Keys in `strings` keep a value such as 1.10 as a string.

    Raises UsageError.
    """
    table: dict[str, Any] = {}
    for setting in settings:
        key, equals, value = setting.partition("=")
        if not equals:
            raise UsageError(f"{setting!r} must have the form KEY=VALUE")
        try:
            table[key] = tomllib.loads(f"value = {value}")["value"]
        except ValueError, RecursionError:
            table[key] = value
        if key in strings and not isinstance(table[key], str):
            table[key] = value
    return table
