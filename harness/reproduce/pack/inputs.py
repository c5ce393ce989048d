"""Puts markers (`harness.plan.left_out`) into a run's inputs, in place of its secrets and of the files that stay here.

It takes three steps, because a secret that is found in one file may also appear in another:

1.  `mark_files`: each upload, custom check, and file that looks like a secret becomes a marker.
2.  `mark_named_secrets`: so does each value that `secret_detection` finds, however short it is.
3.  `mark_repeated_secrets`: so does every other occurrence of those values, unless they are ordinary words.

A secret in an input never becomes asterisks, since a rerun would then use those as its password.
"""

from __future__ import annotations

import ast
import contextlib
import itertools
import json
import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

import tomli_w

from onethrone.harness import UsageError
from onethrone.harness.plan import left_out, original_system, supplies
from onethrone.harness.plan.left_out import FILE, MARKER, NUMBER, SECRET, Item
from onethrone.harness.results import shrink_file
from onethrone.harness.systems import notation
from onethrone.harness.util import masking, secret_detection
from onethrone.harness.util.filesystem import files, private_files, saved_copies
from onethrone.harness.util.formats import toml
from onethrone.plugins.applications.plan.schema import COPIES, VARIABLE
from onethrone.plugins.compose import copies
from onethrone.plugins.kubernetes.plan import copies as kubernetes_copies
from onethrone.plugins.kubernetes.plan.schema import FILE_KEYS
from onethrone.plugins.leases.systems.file import store_file
from onethrone.plugins.system_files import placeholders, programs

PLAN = "plan.toml"
_PATTERN_TABLES = ("patterns", "imports", "events", "guarantees", "refusals")
"""The tables of a system file that describe logs, where `token=` is followed by a regular expression."""
_LOGIN_HEADER = re.compile(r"[\w-]*Authorization: (?:\w+ )?(?P<secret>.+)", re.IGNORECASE)
_SECRETS_PER_ITEM_MAX = 1000
"""Each one slows down the search through the logs.  A private key has up to 50 lines."""
_TEST_OPTION = re.compile(r"^(SETTINGS = |    guarantees=|    promises=|    workload=)(.*?)(,?)$", re.MULTILINE)
"""The lines of a generated test (`harness.reproduce.shrink_on_hosts.pytest_file`) that may have a secret or a path.

Release 0.5 wrote `promises` for `guarantees`."""


@dataclass
class _Input:
    """One of the files that are needed to repeat a run.

    `kind` is "plan", "system", "compose", "test", or "file" for any other file. `data` is the parsed document for the
    first three kinds, and the text for the others.
    """

    path: Path
    kind: str
    data: Any

    def __post_init__(self) -> None:
        """Saves the data as JSON in `original`, so that later changes to it can be detected."""
        self.original = json.dumps(self.data, default=str)

    def content(self, must_rewrite: bool) -> bytes:
        """Returns the bytes to pack: the original file, unless `data` has changed or `must_rewrite` is set."""
        if not must_rewrite and json.dumps(self.data, default=str) == self.original:
            return files.read(self.path)
        if self.kind == "compose":
            return f"{json.dumps(self.data, indent=1, ensure_ascii=False)}\n".encode()
        return (tomli_w.dumps(self.data, multiline_strings=True) if isinstance(self.data, dict) else self.data).encode()


class Inputs:
    """The files of a pack that are needed to repeat the run. Its methods replace secrets and paths in memory.

    Args:
        paths: The files to pack, by their names in the archive.
        uploaded: The local paths of uploaded programs, according to the run's history.

    Attributes:
        secrets: Maps each secret value to the item whose marker replaces it.
        in_files: Maps each secret value in a left-out file to its name.
        origins: Maps each left-out file to its path on the sender's machine.
        dropped: The names of files that must not be packed.
    """

    def __init__(self, paths: Mapping[str, Path], uploaded: Collection[str]) -> None:
        self.secrets: dict[str, Item] = {}
        self.in_files: dict[str, str] = {}
        self.origins: dict[Item, Path] = {}
        self.dropped: set[str] = set()
        self._names = {path: name for name, path in paths.items()}
        self._uploaded = uploaded
        self._inputs: dict[str, _Input] = {}
        self._local_paths: dict[str, Item] = {}
        """The texts that stand for a left-out file in settings and in Compose files."""
        self._projects: list[Path] = []
        """The folders from which the user named files."""
        self._systems: list[Path] = []
        self._settings: dict[str, Any] = {}
        if PLAN in paths:
            # A corrupt plan cannot be run, so it is masked like a log.
            with contextlib.suppress(UsageError, RecursionError):
                self._read(paths)

    def __contains__(self, name: str) -> bool:
        return name in self._inputs

    def _read(self, paths: Mapping[str, Path]) -> None:
        """Loads the plan, the system files with their copied files, and the generated tests from among `paths`."""
        plan = toml.read(paths[PLAN])
        self._inputs[PLAN] = _Input(paths[PLAN], "plan", plan)
        self._settings = placeholders.defaults(_settings_of(plan), [])
        for system in left_out.systems_of(plan):
            names = (str(system), f"{shrink_file.TEST}/{system.name}")
            self._systems += [paths[name] for name in names if name in paths]
        for system in self._systems:
            self._projects += filter(None, [original_system.noted_folder(system), saved_copies.origin(system)])
            for path in filter(self._names.__contains__, left_out.files_of(system)):
                self._read_copy(path, system)
        for name, path in paths.items():
            if re.fullmatch(rf"{shrink_file.TEST}/test_\w+\.toml", name) and name not in self._inputs:
                self._inputs[name] = _Input(path, "plan", toml.read(path))
            elif re.fullmatch(rf"{shrink_file.TEST}/test_\w+\.py", name):
                self._inputs[name] = _Input(path, "test", saved_copies.text_of(path))
            elif fnmatchcase(name, f"{shrink_file.TEST}/{left_out.TEST_APPLICATIONS}"):
                self._inputs[name] = _Input(path, "plan", toml.read(path, noun="application file"))
            elif name.removeprefix(f"{shrink_file.TEST}/").startswith(f"{COPIES}/") and name not in self._inputs:
                self._inputs[name] = _Input(path, "file", saved_copies.text_of(path))

    def _read_copy(self, path: Path, system: Path) -> None:
        """Loads a file that the run copied for `system` as an input, or drops it if it is a note about the original."""
        name = self._names[path]
        if path.name in (saved_copies.ORIGIN, saved_copies.ORIGINAL):
            self.dropped.add(name)  # these notes point at the sender's disk, and have the digests of secret files
        elif supplies.is_system_file(path, system):
            self._inputs[name] = _Input(path, "system", toml.read(path, noun="system file"))
        elif copies.is_copy(path):
            self._inputs[name] = _Input(path, "compose", json.loads(files.read(path)))
            self._projects.append(Path(self._inputs[name].data[copies.KEY]["origin"]).parent)
        else:
            self._inputs[name] = _Input(path, "file", saved_copies.text_of(path))

    def _of_kind(self, *kinds: str) -> list[_Input]:
        """Returns the inputs of these kinds, except for dropped ones."""
        return [
            input_file
            for name, input_file in self._inputs.items()
            if input_file.kind in kinds and name not in self.dropped
        ]

    # ---- step 1 ------------------------------------------------------------------------------------------------------

    def mark_files(self) -> None:
        """Replaces the path of each file that the pack will not contain with a marker."""
        for system in self._of_kind("system"):
            settings = self._settings_for(system.path)
            _choose_tables(system.data, settings)
            self._mark_secret_files(system, settings)
            self._mark_uploads(system, settings)
        for plan in self._of_kind("plan"):
            self._mark_application_files(plan)
            self._mark_kubernetes_files(plan)
        for compose in self._of_kind("compose"):
            for path in copies.mounts_left_behind(compose.path):
                if not MARKER.search(path):
                    self._local_paths[path] = self._file_item(Path(path.replace("$$", "$")))
        named = self._texts_that_may_be_paths()
        self._local_paths |= {path: self._file_item(Path(path)) for path in self._uploaded if path in named}
        for input_file in self._of_kind("compose"):
            self._mark_compose_paths(input_file.data)
        for input_file in self._of_kind("plan", "system", "test"):
            _change_settings(input_file, lambda settings: left_out.map_texts(settings, self._marked_path))
            _change_references(input_file, self._marked_reference)
        for input_file in self._of_kind("file"):
            if private_files.has_private_key(input_file.path):
                self._mark_whole_file(input_file)

    def _texts_that_may_be_paths(self) -> list[str]:
        """Returns every string value in the plans and the Compose files."""
        texts: list[str] = []
        left_out.map_texts([input_file.data for input_file in self._of_kind("plan", "compose")], texts.append)
        return texts

    def _mark_compose_paths(self, document: dict[str, Any]) -> None:
        """Replaces left-out paths in a Compose document's images, volume sources, secrets and configs, in place.

        Other keys are left alone, because the target of a mount is often the same text as its source.
        """
        services = list(document.get("services", {}).values())
        volumes = [volume for service in services for volume in service.get("volumes", ())]
        contents = [*document.get("secrets", {}).values(), *document.get("configs", {}).values()]
        for key, tables in (("image", services), ("source", volumes), ("file", contents)):
            for table in tables:
                if key in table:
                    table[key] = self._marked_path(table[key])

    def _marked_path(self, text: str) -> str:
        """Returns the marker for `text` if it is the path of a left-out file, and otherwise `text`."""
        return self._local_paths[text].marker if text in self._local_paths else text

    def _marked_reference(self, reference: str) -> str:
        """Leaves out the file of a `FILE.py:NAME` reference, and returns `MARKER:NAME`. Others are unchanged."""
        file, _, name = reference.rpartition(":")
        return f"{self._file_item(Path(file)).marker}:{name}" if file.endswith(".py") else reference

    def _mark_secret_files(self, system: _Input, settings: dict[str, Any]) -> None:
        """Puts a marker into each `[files]` entry whose copy is missing or secret, and drops the secret copies."""
        document, path = system.data, system.path
        for name, source in _entries(placeholders.with_settings(document, settings), "files", "from"):
            copy, item = saved_copies.copy_path(path, source), None
            if copy not in self._names:
                item = self._file_item(self._original_folder(path) / source, source)
            elif _is_secret_copy(copy, source, name):
                self.dropped.add(self._names[copy])
                item = self._file_item(self._original_folder(path) / source, source, copy)
            if item:
                document["files"][name] = {"from": item.marker}

    def _mark_uploads(self, system: _Input, settings: dict[str, Any]) -> None:
        """Leaves out the uploads and image archives in a system file's `[programs]`.

        The path is replaced by a marker. If it comes from a setting, it is recorded so that the setting is marked
        later.
        """
        document, path = system.data, system.path
        filled = placeholders.with_settings(document, settings)
        # With `{version}` still in its path, `bisect` finds the other releases on the receiver's machine.
        unversioned = placeholders.with_settings(document, {**settings, "version": "{version}"})
        for key in ("upload", "image"):
            templates = dict(_entries(unversioned, "programs", key))
            for name, chosen in _entries(filled, "programs", key):
                source = templates.get(name, chosen)
                if key == "image" and not programs.is_archive(source):
                    continue
                item = self._file_item(self._original_folder(path) / os.path.expanduser(source), source)
                is_setting = re.fullmatch(r"\{\w+\}", str(document["programs"][name].get(key)))
                if is_setting and path in self._systems:
                    self._local_paths[chosen] = item
                else:
                    document["programs"][name] = unversioned["programs"].get(name, {}) | {key: item.marker}

    def _mark_application_files(self, plan: _Input) -> None:
        """Replaces the paths of application files that the pack omits with placeholders, in place in the plan.

        A file is omitted if the run has no copy of it, or if the copy seems to hold a secret. Each application's
        `original`, which has the user's own paths, is removed too.
        """
        for application in _applications_in(plan):
            application.pop("original", None)  # it points at the sender's disk
            for name, source in left_out.files_in(application).items():
                path = plan.path.parent / source
                if path not in self._names:
                    application["files"][name] = self._file_item(path, name).marker
                elif _is_secret_copy(path, name, name):
                    self.dropped.add(self._names[path])
                    application["files"][name] = self._file_item(Path(name), name, path).marker

    def _mark_kubernetes_files(self, plan: _Input) -> None:
        """Removes the sender's context from `[kubernetes]`, and marks the files that the run did not copy, in place."""
        table = plan.data.get("kubernetes")
        if not isinstance(table, dict):
            return

        def marked(path: str) -> str:
            if not os.path.isabs(path) or "\0" in path:
                return path
            if path != table.get("directory") and not private_files.why_forbidden(path):
                for file in kubernetes_copies.files_in(Path(path)):
                    self.in_files |= kubernetes_copies.secrets_in(saved_copies.text_of(file))
            return self._file_item(Path(path)).marker

        table |= {key: left_out.map_texts(table[key], marked) for key in (*FILE_KEYS, "directory") if key in table}
        for key in ("context", "allowed_cluster", "allowed_context", "pull_secret"):  # they name the sender's cluster
            table.pop(key, None)

    def _original_folder(self, system: Path) -> Path:
        """Returns the folder to which a system file's paths were relative before the run copied the file.

        The generated test's copy of the system file has the same original folder as the run's copy.
        """
        if system.is_relative_to(self._systems[-1].parent) and len(self._systems) > 1:
            system = self._systems[0].parent / system.relative_to(self._systems[-1].parent)
        folder = saved_copies.origin(system)
        is_noted = folder != system.parent
        return folder if is_noted else original_system.noted_folder(system) or folder

    def _settings_for(self, path: Path) -> dict[str, Any]:
        """Returns the settings for the system file `path`.

        These are the plan's, except for a lock service, which gets its settings from the system file that names it.
        """
        if path in self._systems:
            return self._settings
        for system in self._of_kind("system"):
            with contextlib.suppress(UsageError):
                store = store_file(system.data, system.path, self._settings)
                if store and Path(store.name) == path:
                    version = {"version": store.version} if store.version else {}
                    return notation.settings_table(store.settings) | version
        return self._settings

    def _mark_whole_file(self, input_file: _Input) -> None:
        """Leaves out a copied file, by replacing its whole content with a file marker."""
        source = unquote(input_file.path.name)
        source = source.partition("-")[2] if source.startswith(copies.MOUNT_PREFIX) else source
        project = self._projects[0] if self._projects else Path("/")
        input_file.data = self._file_item(project / source, source, input_file.path).marker

    def _file_item(self, path: Path, written: str = "", copy: Path | None = None) -> Item:
        """Registers a file as left out, and returns its item, which has a unique name. Also learns the file's secrets.

        Args:
            path: The file on the sender's machine.
            written: The path as the user wrote it, which is the preferred name.
            copy: The run's copy of the file, which is searched for secrets instead of `path`.
        """
        path = Path(os.path.normpath(path))
        for item, origin in self.origins.items():
            if origin == path:
                return item
        relative = [str(path.relative_to(folder)) for folder in self._projects if folder in path.parents]
        is_usable = saved_copies.is_below(written) and not written.startswith("~")
        names = [str(PurePosixPath(written))] if is_usable else relative
        names += [path.name or "files", *(f"{number}/{path.name}" for number in range(2, len(self.origins) + 3))]
        items = (Item(FILE, re.sub(r'[<>"\\\x00-\x1f\ud800-\udfff]', "_", name)[-300:]) for name in names)
        item = next(item for item in items if item not in self.origins)
        self.origins[item] = path
        if copy:
            self._learn_secrets([copy])
        elif not private_files.why_forbidden(
            str(path)
        ):  # somebody else's run may name /proc, or your whole home folder
            self._learn_secrets(private_files.secret_files(path))
        return item

    def _learn_secrets(self, paths: Iterable[Path]) -> None:
        """Adds the secrets in these files to `in_files`, so that they are masked wherever else they appear."""
        found = (pair for path in paths for pair in secret_detection.in_secret_file(path))
        self.in_files |= {value: name for name, value in itertools.islice(found, _SECRETS_PER_ITEM_MAX)}

    # ---- step 2 ------------------------------------------------------------------------------------------------------

    def mark_named_secrets(self) -> None:
        """Replaces each value that looks like a secret, by its name or its form, with a marker."""
        for input_file in self._of_kind("plan", "test", "system"):
            if input_file.kind != "system" or input_file.path in self._systems:
                _change_settings(input_file, self._marked_settings)
        for input_file in self._of_kind("plan", "system"):
            applications = _applications_in(input_file)
            for application in applications:
                self._mark_application_secrets(application)
            if input_file.data not in applications:
                input_file.data = {
                    key: nested if key in (*_PATTERN_TABLES, "applications") else self._marked(key, nested)
                    for key, nested in input_file.data.items()
                }
        for input_file in self._of_kind("compose"):
            for table in input_file.data.keys() & {"services", "configs"}:
                input_file.data[table] = self._marked(table, input_file.data[table], is_compose=True)
        for input_file in self._of_kind("file"):
            file_name = input_file.path.name
            is_code = Path(unquote(file_name)).suffix in private_files.SOURCE_CODE and not file_name.endswith(".sh")
            input_file.data = self._marked_text(input_file.data, secret_detection.WELL_KNOWN, is_code=is_code)

    def _mark_application_secrets(self, application: dict[str, Any]) -> None:
        """Replaces the secrets in an application's table with placeholders, in place. Its `files` are left alone."""
        headers = application["headers"] if isinstance(application.get("headers"), dict) else {}
        for name, value in headers.items():
            login = _LOGIN_HEADER.fullmatch(f"{name}: {value}")
            if login and isinstance(value, str) and not (VARIABLE.search(value) or MARKER.search(value)):
                headers[name] = value.removesuffix(login["secret"]) + self._secret_item(name, login["secret"]).marker
        application |= {key: self._marked(key, value) for key, value in application.items() if key != "files"}

    def _marked_settings(self, settings: dict[str, Any]) -> dict[str, Any]:
        """Returns the settings with markers in place of their secrets.

        A secret setting's item is named after the setting, so that `--set` works as it did for the sender.
        """
        marked = {}
        for name, value in settings.items():
            is_number = type(value) is int and secret_detection.is_secret_number(name, value)
            if is_number or (isinstance(value, str) and secret_detection.is_secret(name, value)):
                item = Item(NUMBER if is_number else SECRET, _identifier(name))
                self.secrets[str(value)] = item
                marked[name] = item.marker
        return {name: marked.get(name) or self._marked(name, value) for name, value in settings.items()}

    def _marked(self, name: str, value: Any, *, is_compose: bool = False, depth: int = 0) -> Any:
        """Returns a TOML or JSON value with markers in place of its secrets, at any depth. `name` is its key."""
        if isinstance(value, dict) and depth < left_out.DEPTH_MAX:
            return {
                key: nested
                if key in ("from", "when")
                else self._marked(key, nested, is_compose=is_compose, depth=depth + 1)
                for key, nested in value.items()
            }
        if isinstance(value, list) and depth < left_out.DEPTH_MAX:
            # In a command such as ["--password", "tiger"], a word is named by the flag before it.
            flags = [word if re.fullmatch(r"--?[\w.-]+", str(word)) else "" for word in ["", *value]]
            return [
                self._marked(str(flag).lstrip("-"), nested, is_compose=is_compose, depth=depth + 1)
                for flag, nested in zip(flags, value, strict=False)
            ]
        if not isinstance(value, str):
            return value
        harmless = secret_detection.WELL_KNOWN if is_compose else ()
        is_whole = secret_detection.is_secret(name, value) and not value.startswith("--") and "\n" not in value.strip()
        if is_whole and value not in harmless and not re.search(r"\{\w+\}|<left-out ", value):
            return self._secret_item(name, value.replace("$$", "$") if is_compose else value).marker
        return self._marked_text(value, harmless, is_compose=is_compose)

    def _marked_text(
        self, text: str, harmless: Collection[str], *, is_code: bool = False, is_compose: bool = False
    ) -> str:
        """Returns the text with a marker in place of each detected secret, except for the values in `harmless`."""
        parts, end = [], 0
        for found in secret_detection.find(text, is_code=is_code):
            if found.value not in harmless:
                value = found.value.replace("$$", "$") if is_compose else found.value
                parts += [text[end : found.start], self._secret_item(found.name, value).marker]
                end = found.start + len(found.value)
        return "".join([*parts, text[end:]])

    def _secret_item(self, name: str, value: str) -> Item:
        """Returns the item for a secret value. A new value is registered under a unique name based on `name`."""
        if value not in self.secrets:
            self.secrets[value] = self._free_item(_identifier(name))
        return self.secrets[value]

    def _free_item(self, name: str) -> Item:
        """Returns a secret item called `name`, with a number added if a setting or another secret has that name."""
        taken = {*self._settings, *(item.name for item in self.secrets.values())}
        names = [name, *(f"{name}_{number}" for number in range(2, len(taken) + 3))]
        return Item(SECRET, next(name for name in names if name not in taken))

    # ---- step 3 ------------------------------------------------------------------------------------------------------

    def mark_repeated_secrets(self, distinctive: Mapping[str, str]) -> None:
        """Replaces all remaining occurrences of secrets with markers. `distinctive` maps each value to its name.

        A string or a file that contains a secret in another encoding is left out as a whole.
        """
        mask = masking.Mask(distinctive)
        exact = sorted(distinctive, key=len, reverse=True)
        pattern = re.compile("|".join([MARKER.pattern, *map(_as_pattern, exact)]))

        def marker_for(match: re.Match[str]) -> str:
            is_marker = match[1] is not None
            return match[0] if is_marker else self._secret_item(distinctive[match[0]], match[0]).marker

        def marked(text: str) -> str:
            return pattern.sub(marker_for, text)

        def still_has_secret(text: str) -> bool:
            return mask.is_in(MARKER.sub(" ", text).encode(errors="surrogatepass"))

        def marked_value(text: str) -> str:
            return self._secret_item("value", text).marker if still_has_secret(marked(text)) else marked(text)

        for input_file in self._of_kind("plan", "system", "compose"):
            input_file.data = left_out.map_texts(input_file.data, marked_value)
        for input_file in self._of_kind("file"):
            if private_files.is_public_key(input_file.path):  # it may share a line with its private key
                continue
            is_binary = not input_file.data  # a binary file is read as empty text
            input_file.data = marked(input_file.data)
            if still_has_secret(input_file.data) or (is_binary and mask.is_in(files.read(input_file.path))):
                self._mark_whole_file(input_file)
        for input_file in self._of_kind("test"):
            _change_settings(input_file, lambda settings: left_out.map_texts(settings, marked_value))
            self._mask_test(input_file, mask)

    def _mask_test(self, test: _Input, mask: masking.Mask) -> None:
        """Masks secrets in a generated test, whose docstring and comments may quote a log.

        If there are secrets and the test's options cannot be parsed, the test is dropped from the pack.
        """
        options = [match[2] for match in _TEST_OPTION.finditer(test.data)]
        if (self.secrets or mask.secrets) and any(_literal(option) is None for option in options):
            self.dropped.add(self._names[test.path])  # an older version wrote it, in a form that we cannot change
        test.data = "\n".join(line if MARKER.search(line) else mask.text(line) for line in test.data.split("\n"))

    # ---- the result --------------------------------------------------------------------------------------------------

    def contents(self) -> Iterator[tuple[str, bytes]]:
        """Yields the name and the content to pack of each input. A TOML file with a secret in a comment loses all
        comments.
        """
        mask = masking.Mask([*self.secrets, *self.in_files])
        for name, input_file in self._inputs.items():
            if name not in self.dropped:
                comments = re.findall(r"(?m)(?:^|\s)# *(.*)", saved_copies.text_of(input_file.path))
                has_secret = any(secret_detection.find(text) or mask.is_in(text.encode()) for text in comments)
                yield name, input_file.content(must_rewrite=input_file.kind in ("plan", "system") and has_secret)

    def text(self) -> str:
        """Returns all strings of the inputs, except for generated Python tests, as one text without the markers."""
        texts: list[str] = []
        left_out.map_texts(
            [input_file.data for input_file in self._of_kind("plan", "system", "compose", "file")], texts.append
        )
        return MARKER.sub(" ", "\n".join(texts))

    def items(self) -> list[Item]:
        """Returns the left-out files and secrets that the receiver has to supply."""
        return left_out.items_in(
            [input_file.data for input_file in self._of_kind("plan", "system", "compose", "file", "test")]
        )


def _settings_of(plan: dict[str, Any]) -> dict[str, Any]:
    """Returns the `[system.NAME]` table of a plan's document (not a copy), or an empty dict if there is none."""
    system = plan.get("system")
    tables = system.values() if isinstance(system, dict) else ()
    return next((table for table in tables if isinstance(table, dict)), {})


def _applications_in(input_file: _Input) -> list[dict[str, Any]]:
    """Returns the application tables in a file: a plan's `[[applications]]`, or an application file as one table."""
    if input_file.path.match(left_out.TEST_APPLICATIONS):
        return [input_file.data]
    return left_out.applications_of(input_file.data)


def _choose_tables(document: dict[str, Any], settings: dict[str, Any]) -> None:
    """Replaces a conditional `[files]` or `[programs]` table with the branch that the run used, in place."""
    filled = placeholders.with_settings(document, settings)
    for table in ("files", "programs"):
        if isinstance(filled.get(table), dict) and "when" in document[table]:
            document[table] = filled[table]


def _entries(document: dict[str, Any], table: str, key: str) -> Iterator[tuple[str, str]]:
    """Yields the name of each entry in `[files]` or `[programs]` with its path under `key`, unless that is a marker."""
    entries = document.get(table)
    if not isinstance(entries, dict):
        return
    for name, entry in entries.items():
        path = entry.get(key) if isinstance(entry, dict) else None
        if isinstance(path, str) and "\0" not in path and not MARKER.search(path):
            yield name, path


def _is_secret_copy(copy: Path, source: str, target: str) -> bool:
    """Returns True if a copied file looks secret by its content, its local path (`source`) or its name on the hosts."""
    path = PurePosixPath(source)
    is_in_secret_folder = (
        path.parent.name in private_files.SECRET_FOLDERS and path.suffix not in private_files.SOURCE_CODE
    )
    if not copy.stat().st_size or private_files.is_public_key(copy):
        return False
    has_secret_name = private_files.has_secret_name(path.name) or private_files.has_secret_name(
        PurePosixPath(target).name
    )
    return is_in_secret_folder or has_secret_name or private_files.has_private_key(copy)


def _identifier(name: str) -> str:
    """Converts a name to lowercase letters, digits and underscores, so that it can name a secret in a marker."""
    return re.sub(r"[^a-z0-9]+", "_", name.lower()).strip("_")[:60] or "secret"


def _as_pattern(secret: str) -> str:
    """Returns a regex that matches the secret. A short secret matches only as a whole word, as in masking."""
    if len(secret) > masking.WORD_CHARS_MAX:
        return re.escape(secret)
    return rf"(?<![A-Za-z0-9]){re.escape(secret)}(?![A-Za-z0-9])"


def _change_settings(input_file: _Input, change: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
    """Applies `change` to the system's settings in a plan, a system file or a generated test, in place."""
    if input_file.kind == "test":
        _change_test(input_file, ("SETTINGS",), lambda value: change(value) if isinstance(value, dict) else value)
        return
    settings = _settings_of(input_file.data) if input_file.kind == "plan" else input_file.data.get("settings")
    if isinstance(settings, dict):
        settings.update(change(settings))


def _change_references(input_file: _Input, change: Callable[[str], str]) -> None:
    """Applies `change` to the references to custom guarantees and the custom workload in a plan or a test, in place."""
    if input_file.kind == "test":
        _change_test(
            input_file, ("guarantees", "promises", "workload"), lambda value: left_out.map_texts(value, change)
        )
    elif input_file.kind == "plan":
        for table, key in ((input_file.data, "guarantees"), (input_file.data.get("workload"), "client")):
            if isinstance(table, dict) and key in table:
                table[key] = left_out.map_texts(table[key], change)


def _change_test(test: _Input, names: tuple[str, ...], change: Callable[[Any], Any]) -> None:
    """Applies `change` to the literal values of the options `names` in a generated test's source code, in place."""

    def changed_line(match: re.Match[str]) -> str:
        value = _literal(match[2])
        if value is None or match[1].strip(" =") not in names or (changed := change(value)) == value:
            return match[0]
        return f"{match[1]}{changed!r}{match[3]}"

    test.data = _TEST_OPTION.sub(changed_line, test.data)


def _literal(text: str) -> Any:
    """Returns the value of a Python literal, or None for any other expression. Nothing is executed."""
    try:
        return ast.literal_eval(text)
    except (ValueError, TypeError, SyntaxError, MemoryError, RecursionError):
        return None
