"""Copies a lease file and its lock service's file into a run, and shows what untrusted ones would do."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from onethrone.harness.plan import system_inputs
from onethrone.harness.plan.system_inputs import SettingValues, SystemInputs, inputs_of
from onethrone.harness.plan.trust import UnsafeValue, is_data
from onethrone.harness.systems import notation
from onethrone.harness.util.filesystem import provenance
from onethrone.harness.util.filesystem.saved_copies import is_in_run
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document
from onethrone.plugins.leases.systems.file import CANDIDATES, parse, store_copy, store_file, store_of, with_store
from onethrone.plugins.leases.systems.from_options import to_toml
from onethrone.plugins.leases.systems.parts import is_lease
from onethrone.plugins.system_files import schema
from onethrone.plugins.system_files.inputs import TomlInputs


class LeaseInputs(TomlInputs):
    """The inputs of a system file with `store`."""

    def nested(self, path: Path, settings: SettingValues = None) -> list[notation.SystemSpec]:
        store = store_file(schema.document_of(path), path, settings)
        return [store] if store else []

    def with_nested(self, path: Path, nested: notation.SystemSpec) -> bytes:
        return to_toml(with_store(path, nested))

    def effects(self, document: Document, path: Path) -> list[str]:
        lines = []
        if store := store_file(document, path):
            if _is_outside_run(store, path):
                lines = [f"{store.name}: NOT SHOWN (outside the run); its commands run on the lock service's hosts"]
            else:
                lines = _inputs_of(store).listing(Path(store.name))
        return [f"lock service: {line}" for line in lines] + super().effects(document, path)

    def is_safe_to_load(self, path: Path) -> bool:
        if not super().is_safe_to_load(path):
            return False
        document = toml.read(path, noun="system file")
        if store := store_file(document, path):
            return not _is_outside_run(store, path) and _inputs_of(store).is_safe_to_load(Path(store.name))
        name = store_of(document)  # a lock service in Python might execute its settings
        return not name or is_data(UnsafeValue("system", name))

    def copy(self, source: Path, target: Path, settings: SettingValues = None) -> None:
        super().copy(source, target, settings)
        for store in self.nested(source, settings):
            copied = store_copy(target, store.name)
            copied.parent.mkdir(parents=True, exist_ok=True)
            _inputs_of(store).copy(Path(store.name), copied, system_inputs.settings_in(store))

    def export_secrets(self, path: Path, settings: SettingValues) -> None:
        for store in self.nested(path, settings):
            _inputs_of(store).export_secrets(Path(store.name), None)

    def default_hosts(self, system: str, changes: Iterable[str]) -> str:
        path = Path(notation.file_in(system))
        document = toml.read(path, noun="system file")
        defaults = parse(document, path).settings
        given = notation.settings_table([*notation.parse(system).settings, *changes])
        fitting: dict[str, Any] = {key: value for key, value in given.items() if type(value) is type(defaults.get(key))}
        return f"lab:{parse(document, path, fitting).store_count + CANDIDATES}"


def _inputs_of(store: notation.SystemSpec) -> SystemInputs:
    # A hostile file may name itself as its lock service. Loading refuses that, but a listing comes first.
    return TomlInputs() if is_lease(store.name) else inputs_of(store.name)


def _is_outside_run(store: notation.SystemSpec, path: Path) -> bool:
    """A run could name any of the user's TOML files as its lock service."""
    return provenance.in_run(path) and not is_in_run(Path(store.name))
