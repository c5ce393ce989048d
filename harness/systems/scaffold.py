"""Writes a TOML system to start from, for `onethrone system init`: the template, or a copy of one in the catalog."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.toml_system import schema, sources

TEMPLATE = Path(__file__).with_name("template.toml")
DEFAULT_NAME = "my-system"


def create(path: Path | None, source: str | None = None) -> list[Path]:
    """Write the file, and the files that it names.  Returns their paths, its own first.

    Args:
        path: Where to write it.  None: in the working directory, named after the source.
        source: The name of a system in the catalog, or None for the template.

    Raises:
        UsageError: One of the files exists or cannot be written.  None is left behind then.
    """
    if source is not None and not registry.in_catalog(source):
        known = ", ".join(name for name in registry.names() if registry.in_catalog(name))
        raise UsageError(f"the catalog has no {source!r}; it has {known}", where="--from")
    path = path or Path(f"{source or DEFAULT_NAME}{notation.FILE}")
    if path.suffix != notation.FILE or not schema.NAME.fullmatch(path.stem):
        message = f"needs up to 31 letters, digits, '_' and '-', and then {notation.FILE}"
        raise UsageError(f"{path}: the name of a system file {message}")
    original = registry.file_of(source) if source else None
    if original is None:
        return _write({path: TEMPLATE.read_bytes().replace(b"THIS_FILE", os.fsencode(shlex.quote(path.name)))})
    names = sources.names(schema.read_document(original))
    return _write({path: original.read_bytes()} | {path.parent / n: (original.parent / n).read_bytes() for n in names})


def _write(contents: dict[Path, bytes]) -> list[Path]:
    written: list[Path] = []
    for path, content in contents.items():
        try:
            with path.open("xb") as file:
                written.append(path)
                file.write(content)
        except (OSError, ValueError) as error:
            for own in written:
                own.unlink()
            if isinstance(error, FileExistsError):
                raise UsageError(f"{path} exists already", remedy="Choose another name or folder.") from None
            raise UsageError(f"{path}: cannot be written: {getattr(error, 'strerror', error)}") from None
    return written
