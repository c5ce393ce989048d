"""Copies a Compose file into a run without its secrets, and shows what an untrusted one would do."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from onethrone.harness.plan.system_inputs import InputSources, SettingValues
from onethrone.harness.systems import notation, registry
from onethrone.harness.util.filesystem import saved_copies
from onethrone.harness.util.filesystem.saved_copies import is_in_run, shown_text
from onethrone.harness.util.formats.toml import Document
from onethrone.plugins.compose import copies
from onethrone.plugins.compose import file as compose_file
from onethrone.plugins.compose.variables import without_variables
from onethrone.plugins.system_files import schema, sources
from onethrone.plugins.system_files.inputs import TomlInputs
from onethrone.plugins.system_files.sources import is_compose_file
from onethrone.systems import Ensemble


class ComposeInputs(TomlInputs):
    """The inputs of a Compose file, or of a system file that names one."""

    secret_variables = (compose_file.INHERITED,)

    def named_files(self, path: Path, settings: SettingValues) -> list[Path]:
        found = super().named_files(path, settings)
        if compose := schema.compose_file_of(path, settings):
            # The saved copies of the mounts. `sources` lists their originals, which may have changed since.
            found += [compose, *copies.folder_of(compose).glob(f"{copies.MOUNT_PREFIX}*")]
        return found

    def effects(self, document: Document, path: Path) -> list[str]:
        compose = schema.compose_file_of(path)
        return super().effects(document, path) + (_compose_lines(compose) if compose else [])

    def shown_files(self, document: Document, path: Path) -> list[Path]:
        compose = schema.compose_file_of(path)
        return [file for file in super().shown_files(document, path) if file != compose]

    def is_safe_to_load(self, path: Path) -> bool:
        return False  # loading reads the user's environment variables, and any file that the Compose file names

    def copy(self, source: Path, target: Path, settings: SettingValues = None) -> None:
        if not is_compose_file(source):
            super().copy(source, target, settings)
        if compose := schema.compose_file_of(source, settings):
            if not is_compose_file(source):
                target = saved_copies.copy_path(target, sources.compose_name(schema.document_of(target), settings))
                target.parent.mkdir(exist_ok=True)
            compose_file.read(compose).copy.write(target)

    def sources(self, path: Path, settings: SettingValues, variables: Mapping[str, str] | None) -> InputSources:
        found = super().sources(path, settings, variables)
        if compose := schema.compose_file_of(path, settings):
            project = compose_file.read(compose, variables)
            trees = project.copy.trees
            found.copied += [compose, *(Path(source, name) for source, tree in trees.items() for name in tree)]
            # Compose mounts an empty folder in place of a file that is gone.
            found.needed += [mount for mount in trees if os.path.isfile(mount)]
            found.environment |= {**project.from_shell, **(variables or {})}
        return found

    def export_secrets(self, path: Path, settings: SettingValues) -> None:
        if compose := schema.compose_file_of(path, settings):
            compose_file.export_secrets(compose_file.read(compose))

    def without_variables(self, path: Path, changes: list[str]) -> list[str]:
        return without_variables(path, changes)

    def default_hosts(self, system: str, changes: Iterable[str]) -> str:
        path = os.path.abspath(notation.file_in(system))
        return f"lab:{registry.create(path, None, Ensemble({})).profile().fixed_hosts}"


def _compose_lines(file: Path) -> list[str]:
    """Returns lines that show what a Compose file would run and read, without passing the file to Compose."""
    if not is_in_run(file):
        return [f"{file}: NOT SHOWN (outside the run); its services run on the hosts"]
    unknown = "not a copy made by Onethrone, so Compose will read it, your environment variables, and any file it names"
    return copies.listing(file) or [f"{file}: {unknown}:\n{shown_text(file)}"]
