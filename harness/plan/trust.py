"""Keeps untrusted runs from executing code: decides which values of a plan are unsafe, and when they may be used.

See SECURITY.md. The rules:

1.  Every string that is not known to be plain data (`_DATA`) is *unsafe*: plug-ins, system files, commands, paths,
    packages, SSH configuration, a webhook. So a newly added key is distrusted until it is listed here.
2.  A plan that you name yourself, outside any run's folder, is trusted.
3.  A plan in a run's folder is trusted if it has your seal. `write` seals its unsafe values, its *consent* (the
    permission to inject faults on hosts), and the real path of its file. So the seal survives a change to a time or a
    seed, but not copying the plan or changing a command.
4.  Any other plan is *untrusted*. It loses its consent, and `admit` refuses its unsafe values unless you pass --trust.
    All this happens before the plan is decoded, because decoding imports its plug-in.
"""

from __future__ import annotations

import contextlib
import glob
import hashlib
import json
import os
import re
import tomllib
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, NamedTuple

from onethrone import _old_files, _old_names
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.hosts import STATE_DIRECTORY
from onethrone.harness.plan import left_out, supplies
from onethrone.harness.plan.options import ANY_TEXT, OPTIONS
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.toml_document import TARGETS, read, system_tables, with_absolute_paths
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import Program
from onethrone.harness.util.filesystem import files, provenance, saved_copies
from onethrone.harness.util.formats import toml
from onethrone.harness.util.process.embedding import notify
from onethrone.plugins.compose import copies
from onethrone.plugins.kubernetes.plan import copies as kubernetes_copies
from onethrone.plugins.kubernetes.plan.schema import FILE_KEYS
from onethrone.plugins.leases.systems.file import STORE_COPY, store_file, store_of
from onethrone.plugins.system_files import programs, schema, sources

OPTION = Option("trust", True)
CONSENT = (
    "hosts.allowed",
    "hosts.allow_host_clock",
    "kubernetes.allowed_cluster",
    "kubernetes.allowed_context",  # it allows nothing any more, but the seals of release 0.6 cover it
    "kubernetes.allow_writes",
)

_HOST = r"\w[\w.@-]*"
_PROVISIONED = r"(?:lab|containers|vms):\d+"
_RELEASE = r"\d[\w.]*"
_WORD = re.compile(r"\w[\w.]*", re.ASCII)
"""A setting that is plain data for a system of the catalog, whose files never use a setting as a command."""
_NEVER_WORDS = ("version", "flags", "config")
"""A release has a rule of its own, and even one word of the others may name something for the server to load."""
_INSTALLED = r"(?!.*\.(?:toml|ya?ml))(?:[\w.@,= -]|/\w+=(?:[\d.]+|true|false)(?=[/,]|\Z))++"
"""Systems by name and release, with numbers as settings: no file, and no MODULE:CLASS."""
_DATA = {
    "system": _INSTALLED,
    "hosts.systems.*": _INSTALLED,
    "systems.*": _INSTALLED,
    "system.version": _RELEASE,
    "system.reads": "linearizable|serializable|local|sync",
    "hosts.make": _PROVISIONED,
    "hosts.ensembles": rf"{_PROVISIONED}|{_HOST}(?:, ?{_HOST})+",
    "hosts.names": _HOST,
    "hosts.directory": re.escape(STATE_DIRECTORY),
    "*_s": r"[\d. smhd]+",
    "kubernetes.context": ANY_TEXT,  # it is used only if the user allows it by name
    "kubernetes.coordinator_hosts": _HOST,
    "kubernetes.spared_faults": ANY_TEXT,  # a run looks at the pods again
    "fast_variant_of": ANY_TEXT,
    "workload.writes": ANY_TEXT,
    "applications.name": r"\w[\w.-]*",
    "applications.restart": r"[\w:-]+",
    "applications.rules_out": ANY_TEXT,
    "applications.original.*": ANY_TEXT,  # an untrusted plan loses it
    "images": ANY_TEXT,  # only a digest is taken from it, for an image that the system names
    # These only choose the releases of packages that would be installed anyway.
    **dict.fromkeys(("packages.requested", "packages.python", "packages.installed"), ANY_TEXT),
    **dict.fromkeys(("length", "fault_sets", "fault_sets.*", "on", "expect", "notify.on", "canary.bug"), ANY_TEXT),
    **dict.fromkeys(("hosts.network", "hosts.addresses.*", "hosts.never", "hosts.unsupported_faults"), ANY_TEXT),
    **dict.fromkeys(("ensemble.observers", "ensemble.groups", "nemesis.never", "simulator.search"), ANY_TEXT),
    **dict.fromkeys(("known_limits.type", "known_limits.role", "known_limits.shape", "nemesis.scenarios"), ANY_TEXT),
    **{option.flag.key: option.flag.data for option in OPTIONS.values() if option.flag.data},
}
"""Maps keys of run and campaign plans (as glob patterns) to a regex for the strings that are plain data there."""

_EFFECTS = {
    "hosts.ssh_config": "OpenSSH reads this file, and runs any commands in it on this machine",
    "hosts.power_command": "this command runs on this machine",
    "hosts.make": "these hosts are created, and the listed packages are installed on them",
    "hosts.ensembles": "these hosts are used or created, and the listed packages are installed on them",
    "hosts.directory": "folders are created and deleted here on each host, as root",
    "attach.start": "this command runs as root on each host",
    "attach.log": "this file is read as root on each host",
    "attach.*": "faults are injected into this program on each host",
    **{f"kubernetes.{key}": "this is installed on your cluster, with your permissions" for key in FILE_KEYS},
    "kubernetes.command": "this command runs on this machine, with access to your kubeconfig",
    "kubernetes.image": "this image runs as a privileged pod on your cluster's nodes",
    "kubernetes.pull_secret": "this Secret is read from your cluster, and used to log in to the image's registry",
    "kubernetes.namespace": "faults are injected into the pods that already run in this namespace",
    "kubernetes.members": "faults are injected into these pods",
    "notify.url": "results are sent to this URL, along with the value of any environment variable that it names",
    "install": "this command runs on this machine",
    **dict.fromkeys(("guarantees", "workload.client"), "this Python code runs on this machine"),
    "applications.command": "this command runs on the application's host",
    "applications.files.*": "this file or folder is sent from this machine to the application's host",
    "applications.pypi": "pip may run the build scripts of this package and its dependencies on this machine",
    **dict.fromkeys(
        ("applications.write", "applications.list", "applications.read"),
        "this request is sent to the cluster, along with the value of any environment variable that it names",
    ),
    "link": "files are written and deleted through this symlink",
    "system.*": "this setting is passed to the system, which may execute what it refers to",
}
_SSH_KEYWORD = re.compile(
    r"[\s=]*(match|include|hostname|\w*(command|provider|proxy|forward|identity|knownhosts|controlpath|xauth|sendenv))",
    re.IGNORECASE,
)
"""Lines of an OpenSSH config that run or load something, or say what is sent where."""
_CHOSEN = re.compile(r"(store|compose|files)\b.*\.(then|else)\b|(store|compose|files\..*\.from) = .*\{", re.DOTALL)
"""A line KEY = VALUE of a system file in which a condition or a placeholder chooses another file."""
_LEFT_OUT = "left out"
"""The key under which a listing shows what the receiver of a pack has to supply."""
_INCLUDES_MAX = 32
_SHOWN_WIDTH = 800
"""Characters in a line of a listing.  An error would leave out the middle of a much longer one."""
_SEAL = "# Made here (SECURITY.md): "


class UnsafeValue(NamedTuple):
    """A string in a plan that could execute code or access files. `key` is dotted, and starts anew in each target."""

    key: str
    value: str

    @property
    def is_system(self) -> bool:
        """True if the value names the system under test, or the system of one host."""
        return self.key == "system" or _matches(self.key, ("systems.*", "hosts.systems.*"))

    @property
    def is_description(self) -> bool:
        """True if the value names a system file, which can be read without running anything."""
        return self.is_system and bool(notation.file_in(self.value))

    @property
    def is_application_file(self) -> bool:
        """True if the value is the path of a file or folder that is sent to an application's host."""
        return self.key.startswith("applications.files.") and "\0" not in self.value

    def kubernetes_files(self, folder: Path) -> list[Path]:
        """Returns the saved manifests, values or chart files that the value names, for a plan in `folder`."""
        if self.key not in [f"kubernetes.{key}" for key in FILE_KEYS] or "\0" in self.value:
            return []
        path = Path(os.path.realpath(folder / self.value))
        return kubernetes_copies.files_in(path) if os.path.exists(path) and path.is_relative_to(folder) else []

    @property
    def reaches_plug_in(self) -> bool:
        """True if merely creating the system under test, as a dry run does, might execute the value or read a user's
        file.
        """
        if self.is_description:
            description = Path(notation.file_in(self.value))
            checks = (_depends_on_settings, _configures_plug_in, _names_your_files, _needs_compose)
            return any(check(description) for check in checks)
        return self.is_system or _matches(
            self.key, ("system.*", "ensemble.*", "applications.*", "kubernetes.*", _LEFT_OUT)
        )


class Trust(NamedTuple):
    """The command-line options that decide whether an untrusted plan may be used."""

    granted: bool = False
    """Whether --trust was given."""
    replaced: tuple[str, ...] = ()
    """The keys that options replace, so that the plan's own values are never used."""


NO_TRUST = Trust()


class Untrusted(UsageError):
    """An untrusted plan has unsafe values, and --trust was not given. The message lists those values."""

    def __init__(self, path: Path, unsafe: list[UnsafeValue]) -> None:
        self.path, self.unsafe = path, unsafe
        lines = [
            "this run is untrusted, because you did not create it here or it was modified afterward. "
            "It would execute or access the following:"
        ]
        super().__init__(
            "\n".join([*lines, *listing(unsafe, path.resolve().parent)]),
            where=str(path),
            remedy=Message("None of this was executed. If you have reviewed it and trust it, add ", OPTION, "."),
        )


def admit(
    path: Path,
    document: dict[str, Any],
    trust: Trust = NO_TRUST,
    *,
    of_run: bool = False,
    also: Iterable[UnsafeValue] = (),
    resumed: Path | None = None,
    quiet: bool = False,
) -> dict[str, Any]:
    """Decides whether the plan in `path` may be used, and returns the usable part of its document.

    The user's own plan is returned unchanged. An untrusted plan loses its permission to inject faults on hosts, and the
    unsafe keys that options replace.

    Args:
        of_run: The plan was found through a run. Otherwise the user named it, and its location decides.
        also: The unsafe values of other files in its folder, as they were given to `write`.
        resumed: A folder that the command will write into. If untrusted, it must have no symlinks that lead out of it.
        quiet: Do not say on standard error that consent was dropped.

    Raises:
        Untrusted: The plan is untrusted and has unsafe values, and --trust was not given.
    """
    also = list(also)
    if not (of_run or resumed or provenance.in_run(path)) or _is_sealed(path, document, also):
        return document
    keys = {item.key for item in unsafe_values(document)}
    unused = [key for key in trust.replaced if key in keys or any(other.startswith(f"{key}.") for other in keys)]
    admitted = _without(document, {*CONSENT, *unused})
    for table in system_tables(admitted):
        for application in left_out.applications_of(table):
            application.pop("original", None)  # the sender must not choose which of your files a generated test runs
    if not trust.granted:
        links = _links_out(resumed) if resumed else ()
        if unsafe := [*unsafe_values(admitted), *_left_out(admitted, path.parent), *also, *links]:
            raise Untrusted(path, unsafe)
    if _consent(document) and not quiet:
        notify(f"{path}: this run is untrusted, so the permission in its plan to inject faults on hosts is ignored")
    return admitted


def admit_all(paths: Iterable[Path], trust: Trust, resumed: Path) -> None:
    """Raises Untrusted if any of these plans in the folder `resumed` is unsealed and unsafe, unless --trust was given.

    The error lists the unsafe values of all plans, since one --trust admits them all.
    """
    unsafe: list[UnsafeValue] = []
    if trust.granted:
        return
    for path in paths:
        document = read(path, Plan)
        if not _is_sealed(path, document, []):
            unsafe += unsafe_values(document)
    if unsafe:
        raise Untrusted(path, list(dict.fromkeys([*unsafe, *_links_out(resumed)])))


def admit_folder(folder: Path, trust: Trust) -> None:
    """Raises Untrusted if an output folder has symlinks that lead out of it, unless --trust was given."""
    if not trust.granted and (links := list(_links_out(folder))):
        raise Untrusted(folder, links)


def write(path: Path, text: str, also: Iterable[UnsafeValue] = (), *, sealed: bool = True) -> None:
    """Writes a plan's TOML text, with a seal that marks it as this user's if it needs one. Raises OSError.

    `also` has unsafe values from other files that the seal should cover. Pass `sealed=False` for a plan that was
    admitted only by --trust, because a seal would make it trusted permanently.
    """
    document = with_absolute_paths(tomllib.loads(text), path.parent)
    seals = dict.fromkeys([_seal(path, document, []), _seal(path, document, list(also))])  # not every reader has `also`
    files.write_atomically(path, (text + "".join(f"\n{_SEAL}{seal}\n" for seal in seals if seal and sealed)).encode())


def unsafe_values(document: dict[str, Any]) -> list[UnsafeValue]:
    """Returns every string in a run or campaign plan that is not known to be plain data, except for its consent."""
    _, *targets = system_tables(document)
    texts = (text for table in (document | {TARGETS: ""}, *targets) for text in _strings(table))
    return list(dict.fromkeys(text for text in texts if text.key not in CONSENT and not _is_data(text)))


def listing(unsafe: Iterable[UnsafeValue], folder: Path) -> list[str]:
    """Returns lines that show the user each unsafe value, what it does, and what its file contains.

    Relative paths are resolved against `folder`.
    """
    lines = []
    for item in unsafe:
        effect = next((effect for key, effect in _EFFECTS.items() if fnmatchcase(item.key, key)), "")
        inside: Iterable[str] = ()
        if item.is_description:
            effect, inside = (
                "the commands in this file run on each host",
                _system_file_lines(Path(notation.file_in(item.value))),
            )
        elif item.is_system:
            effect = "this plug-in or system is loaded on this machine, which can run Python code"
            inside = [line for file in notation.files_in(item.value) for line in _system_file_lines(Path(file))]
        elif item.key == "hosts.ssh_config":
            inside = _ssh_lines(folder / item.value)
        elif item.is_application_file and not left_out.items_in(item.value):
            inside = [_text(folder / item.value)]
        elif saved := item.kubernetes_files(folder):
            inside = [f"{file.name}:\n{_text(file)}" for file in saved]
        lines += _indented(f"{item.key} = {item.value}", 2)
        if effect:
            lines.append(f"    ({effect})")
        lines += [line for text in inside for line in _indented(text, 6)]
    return lines


# ---- unsafe values ---------------------------------------------------------------------------------------------------


def _strings(table: dict[str, Any]) -> Iterator[UnsafeValue]:
    """Yields every non-empty string in a table, at any depth, with its dotted key.

    A table `[system.NAME]` counts as `system = NAME` and keys `system.KEY`. Harmless one-word settings are skipped.
    """
    pending = list(table.items())
    for key, value in pending:  # no recursion: tables may be nested a thousand deep
        if key == "system" and isinstance(value, dict):
            yield from (UnsafeValue(key, name) for name in value)
            pending += [
                (f"system.{name}", setting)
                for system, settings in value.items()
                if isinstance(settings, dict)
                for name, setting in settings.items()
                if not _is_catalog_word(system, name, setting)
            ]
        elif isinstance(value, dict):
            pending += [(f"{key}.{name}", part) for name, part in value.items()]
        elif isinstance(value, list):
            pending += [(key, part) for part in value]
        elif isinstance(value, str) and value:
            yield UnsafeValue(key, value)


def _is_catalog_word(system: str, name: str, setting: Any) -> bool:
    """Returns True if a setting is a harmless single word, and the system is one of the built-in system files."""
    if name in _NEVER_WORDS or (name == "user" and setting != "nobody"):
        return False
    is_word = isinstance(setting, str) and _WORD.fullmatch(setting) is not None
    return is_word and registry.is_installed_file(system.partition("@")[0]) and "," not in system


def _depends_on_settings(description: Path, *, is_store: bool = False) -> bool:
    """Returns True if a setting can choose which other files a system file, or its lock service's file, loads.

    The other checks see only the files that the default settings choose.
    """
    try:
        document = toml.read(description, noun="system file")
    except UsageError:
        return False
    store = None if is_store else store_file(document, description)
    if any(_CHOSEN.match(f"{key} = {value}") for key, value in _strings(document)):
        return True
    return store is not None and _depends_on_settings(Path(store.name), is_store=True)


def _configures_plug_in(description: Path) -> bool:
    """Returns True if a system file's lock service is written in Python, and has an unsafe name or setting."""
    try:
        store = store_of(toml.read(description, noun="system file"))
    except UsageError:
        return False
    return bool(store) and not notation.is_file(notation.name_in(store)) and not _is_data(UnsafeValue("system", store))


def _names_your_files(description: Path, *, is_store: bool = False) -> bool:
    """Returns True if a system file in a run, or its lock service's file, refers to a file outside any run."""
    try:
        document = toml.read(description, noun="system file")
    except UsageError:
        return False
    store = None if is_store else store_file(document, description)
    stores = [Path(store.name)] if store else []
    named = [*stores, *(saved_copies.find(description, source) for source in sources.names(document))]
    if provenance.in_run(description) and not all(map(_is_in_run, named)):
        return True
    return any(_names_your_files(file, is_store=True) for file in stores)


def _needs_compose(description: Path) -> bool:
    """Returns True if a system file or its lock service uses a Compose file.

    Loading a Compose file reads the user's environment variables, and any file that it names.
    """
    with contextlib.suppress(UsageError):
        store = store_file(schema.document_of(description), description)
        system_files = [description, Path(store.name)] if store else [description]
        return any(map(schema.compose_file_of, system_files))
    return False


def _is_in_run(path: Path) -> bool:
    """Returns True if the path is inside a run's folder after symlinks are resolved."""
    return provenance.in_run(Path(os.path.realpath(path)))


def _is_data(text: UnsafeValue) -> bool:
    """Returns True if the value matches the pattern in `_DATA` for its key, and is therefore safe."""
    pattern = next((pattern for key, pattern in _DATA.items() if fnmatchcase(text.key, key)), None)
    return pattern is not None and re.fullmatch(pattern, text.value, re.ASCII) is not None


def _matches(key: str, patterns: Iterable[str]) -> bool:
    """Returns True if the key matches any of the glob patterns."""
    return any(fnmatchcase(key, pattern) for pattern in patterns)


def _consent(document: dict[str, Any]) -> dict[str, Any]:
    """Returns the keys in CONSENT that are set, without the name of their table, and their values."""
    consent = {}
    for dotted_key in CONSENT:
        name, _, key = dotted_key.partition(".")
        if isinstance(table := document.get(name), dict) and table.get(key):
            consent[key] = table[key]
    return consent


def _without(document: dict[str, Any], keys: set[str]) -> dict[str, Any]:
    """Returns a copy of the document without these dotted keys of its top level, or of some of its tables."""
    remaining = {key: value for key, value in document.items() if key not in keys}
    for name in ("hosts", "workload", "kubernetes"):
        if isinstance(table := remaining.get(name), dict):
            remaining[name] = {key: value for key, value in table.items() if f"{name}.{key}" not in keys}
    return remaining


def _left_out(document: dict[str, Any], folder: Path) -> Iterator[UnsafeValue]:
    """Yields an entry for each file or secret that a pack left out, saying where on this machine it would come from."""
    for item in left_out.items_in(document, left_out.owners_of_copies(document)):
        yield UnsafeValue(_LEFT_OUT, supplies.describe(item, folder))


def _links_out(folder: Path) -> Iterator[UnsafeValue]:
    """Yields an entry for each symlink below the folder that points outside it. Raises UsageError."""
    inside = os.path.realpath(folder)
    try:
        for path in files.walk(folder):
            if path.is_symlink() and not (target := Path(os.path.realpath(path))).is_relative_to(inside):
                yield UnsafeValue("link", f"{path.relative_to(folder)} -> {target}")
    except OSError as error:
        raise UsageError(f"cannot be read: {error.strerror}", where=str(error.filename or folder)) from None


# ---- the seal --------------------------------------------------------------------------------------------------------


def _seal(path: Path, document: dict[str, Any], also: list[UnsafeValue], *, with_old_keys: bool = False) -> str:
    """Returns the HMAC of a plan's path, unsafe values and consent, or "" if it has no unsafe values and no consent.

    The seal also covers the content of system files, applications' files, manifests and SSH configs in its folder.
    `with_old_keys` computes the seal as release 0.5 did.
    """
    unsafe, consent = [*unsafe_values(document), *also], _consent(document)
    if not unsafe and not consent:
        return ""
    folder = Path(os.path.realpath(path.parent))  # not of the file: it may be a link to a plan of yours
    named = [folder / item.value for item in unsafe if item.key == "hosts.ssh_config" or item.is_application_file]
    for description in (folder / notation.file_in(item.value) for item in unsafe if item.is_description):
        named += [description, *_copies(description)]
    named += [file for item in unsafe for file in item.kubernetes_files(folder)]
    contents = [hashlib.sha256(_content(file)).hexdigest() for file in named if file.is_relative_to(folder)]
    if with_old_keys:
        unsafe = [item._replace(key=_old_files.old_name(item.key, _old_names.PLAN_KEYS)) for item in unsafe]
    sealed = ["plan", str(folder / path.name), sorted(unsafe), consent, sorted(contents)]
    return provenance.seal(json.dumps(sealed, sort_keys=True, default=str).encode()).hex()


def _is_sealed(path: Path, document: dict[str, Any], also: list[UnsafeValue]) -> bool:
    """Returns True if the plan file contains this user's seal for its current path and unsafe values."""
    text = _content(path)
    if _SEAL.encode() not in text:
        return False
    # Release 0.5 sealed the same values under the names that their keys had then.
    seals = (_seal(path, document, also, with_old_keys=with_old_keys) for with_old_keys in (False, True))
    return any(seal and f"{_SEAL}{seal}".encode() in text for seal in seals)


def _copies(description: Path) -> list[Path]:
    """Returns the files that a run copied for a system file and its lock service.

    The note about the original is left out, because it has its own seal.
    """
    folder = saved_copies.folder_of(description)
    paths = [path for path in _entries(folder) if path.name not in (STORE_COPY, saved_copies.ORIGINAL)]
    for entry in _entries(folder / STORE_COPY):
        paths += _entries(entry) or [entry]
    return paths


def _entries(folder: Path) -> list[Path]:
    """Returns the sorted entries of a folder, or an empty list if it cannot be listed."""
    try:
        return sorted(folder.iterdir())
    except (OSError, ValueError):
        return []


def _content(path: Path) -> bytes:
    """Returns the bytes of a file, or b"" if it cannot be read. The code that uses the file reports that error."""
    try:
        return files.read(path, files.PLAN_BYTES_MAX)
    except (OSError, ValueError):
        return b""


# ---- what is shown ---------------------------------------------------------------------------------------------------


def _system_file_lines(description: Path, *, is_store: bool = False) -> list[str]:
    """Returns lines that show everything that a system file could run: its strings and the files that it copies.

    Log patterns and guarantees are harmless, and are left out.
    """
    try:
        document = schema.document_of(description)
    except UsageError as error:
        return [error.message]
    compose = schema.compose_file_of(description)
    harmless = ("patterns", "guarantees", "says")  # `says` is what 0.2 called the patterns
    shown = {"user": "nobody"} | {key: value for key, value in document.items() if key not in harmless}
    named = (saved_copies.find(description, name) for name in sources.names(document) if not left_out.items_in(name))
    lines = [f"{key} = {value}" for key, value in _strings(shown)]
    if not is_store:
        lines += [f"lock service: {line}" for line in _store_file_lines(document, description)]
    lines.extend(filter(None, map(_effect_of, programs.of_document(document, description))))
    if compose:
        lines += _compose_lines(compose)
    lines += [f"{file}:\n{_text(file)}" for file in dict.fromkeys([*named, *_copies(description)]) if file != compose]
    return lines


def _compose_lines(file: Path) -> list[str]:
    """Returns lines that show what a Compose file would run and read, without passing the file to Compose."""
    if not _is_in_run(file):
        return [f"{file}: NOT SHOWN (outside the run); its services run on the hosts"]
    unknown = "not a copy made by Onethrone, so Compose will read it, your environment variables, and any file it names"
    return copies.listing(file) or [f"{file}: {unknown}:\n{_text(file)}"]


def _store_file_lines(document: dict[str, Any], description: Path) -> list[str]:
    """Returns lines that show what the system file of the lock service could run, if there is such a file.

    A run could name any of the user's TOML files as its lock service, so a file outside the run is not shown.
    """
    store = store_file(document, description)
    if store and provenance.in_run(description) and not _is_in_run(Path(store.name)):
        return [f"{store.name}: NOT SHOWN (outside the run); its commands run on the lock service's hosts"]
    return _system_file_lines(Path(store.name), is_store=True) if store else []


def _effect_of(program: Program) -> str | None:
    """Describes what fetching a program does on this machine, or returns None if it does no more than download."""
    if program.upload and not left_out.items_in(program.upload):
        return f"{os.path.realpath(program.upload)} is uploaded to each host, unless the settings choose another path"
    if program.origin_in("pypi"):
        return f"pip may run the build scripts of {program.origin_in('pypi')} and its dependencies on this machine"
    return None


def _text(file: Path) -> str:
    """Returns a file's text for the list of untrusted content, or a notice that says why it is left out.

    A file outside a run's folder is never shown, because it may be one of the user's secrets.
    """
    if not _is_in_run(file):
        return "(sent from this machine to each host; the content is not shown, because it may be private)"
    content = _content(file)
    if not content or b"\0" in content:
        return "NOT SHOWN (empty, unreadable, too large, or not text); it is sent to each host"
    return content.decode(errors="replace")


def _ssh_lines(config: Path) -> Iterator[str]:
    """Yields the lines of an SSH config, and of the files that it includes, that run, load or redirect something.

    The files are parsed here, because `ssh` itself would execute their commands.
    """
    pending = [config]
    for number, file in enumerate(pending):
        text = _content(file).decode(errors="replace")
        if number == _INCLUDES_MAX or not text:
            yield f"{file}: NOT SHOWN (empty, unreadable, too large, or too many includes); read it yourself"
        if number == _INCLUDES_MAX:
            return
        for line in text.split("\n"):
            plain = line.replace('"', "")
            if keyword := _SSH_KEYWORD.match(plain):
                yield line.strip()
                patterns = plain[keyword.end() :].strip(" \t=").split() if keyword[1].lower() == "include" else []
                for pattern in patterns[:_INCLUDES_MAX]:
                    expanded = os.path.join(os.path.expanduser("~/.ssh"), os.path.expanduser(pattern.replace("\0", "")))
                    pending += map(Path, sorted(glob.glob(expanded)))


def _indented(text: str, spaces: int) -> list[str]:
    """Wraps and indents text. Continuation lines start with "|", so they cannot pass for our own output."""
    parts = [line[at : at + _SHOWN_WIDTH] for line in text.split("\n") for at in range(0, len(line), _SHOWN_WIDTH)]
    return [f"{' ' * spaces}{'  | ' if number else ''}{part}" for number, part in enumerate(parts)]
