"""Puts markers into the saved copies of Compose files, and fills them in for a pack's receiver."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from onethrone.harness.plan import left_out
from onethrone.harness.plan.left_out import MARKER, Item
from onethrone.harness.plan.supplies import filled
from onethrone.harness.reproduce.pack.inputs import Dialect, InputFile, Inputs, PackAdvice, Packing
from onethrone.harness.util.filesystem import files, saved_copies
from onethrone.harness.util.secret_detection import WELL_KNOWN
from onethrone.plugins.compose import copies
from onethrone.plugins.compose import file as compose_file
from onethrone.plugins.system_files.sources import is_compose_file

KIND = "compose"
_DIALECT = Dialect(WELL_KNOWN, unescape=lambda text: text.replace("$$", "$"))


class ComposePacking(Packing):
    """Handles the copies that `plugins.compose.copies` writes, and their saved mounts."""

    def read_copy(self, inputs: Inputs, path: Path) -> InputFile | None:
        if copies.is_copy(path):
            document = json.loads(files.read(path))
            inputs.projects.append(Path(document[copies.KEY]["origin"]).parent)
            return InputFile(path, KIND, document)
        if (name := unquote(path.name)).startswith(copies.MOUNT_PREFIX):
            return InputFile(path, "file", saved_copies.text_of(path), source=name.partition("-")[2])
        return None

    def mark_files(self, inputs: Inputs) -> None:
        for compose in inputs.of_kind(KIND):
            for path in copies.mounts_left_behind(compose.path):
                if not MARKER.search(path):
                    inputs.local_paths[path] = inputs.file_item(Path(_DIALECT.unescape(path)))

    def mark_secrets(self, inputs: Inputs, file: InputFile) -> Collection[str]:
        if file.kind != KIND:
            return ()
        _mark_compose_paths(inputs, file.data)
        for table in file.data.keys() & {"services", "configs"}:
            file.data[table] = inputs.marked(table, file.data[table], _DIALECT)
        return list(file.data)

    def advice(self, run: Path) -> PackAdvice:
        variables = copies.variables_in(run)
        return PackAdvice(variables=list(variables), is_masked=variables)

    def completed_file(self, path: Path, values: Mapping[Item, str]) -> bytes | None:
        if not copies.is_copy(path):
            return None
        escaped = {item: value.replace("$", "$$") for item, value in values.items()}
        document = left_out.map_texts(json.loads(saved_copies.text_of(path)), lambda text: filled(text, escaped))
        return json.dumps(document, indent=1).encode()

    def missing(self, path: Path) -> dict[str, str]:
        names = compose_file.missing_secrets(path) if is_compose_file(path) else ()
        return dict.fromkeys(names, "set this environment variable for the Compose file")


def _mark_compose_paths(inputs: Inputs, document: dict[str, Any]) -> None:
    """Replaces left-out paths in a Compose document's images, volume sources, secrets and configs, in place.

    Other keys are left alone, because the target of a mount is often the same text as its source.
    """
    services = list(document.get("services", {}).values())
    volumes = [volume for service in services for volume in service.get("volumes", ())]
    contents = [*document.get("secrets", {}).values(), *document.get("configs", {}).values()]
    for key, tables in (("image", services), ("source", volumes), ("file", contents)):
        for table in tables:
            if key in table:
                table[key] = inputs.marked_path(table[key])
