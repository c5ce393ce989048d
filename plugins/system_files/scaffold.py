"""Writes a starting system file for `onethrone system init`, from a template or from a system in the catalog."""

from __future__ import annotations

import json
import os
import re
import shlex
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import Ensemble
from onethrone.plugins.compose import document
from onethrone.plugins.leases.systems import from_options, stores
from onethrone.plugins.leases.systems.file import CANDIDATES
from onethrone.plugins.leases.systems.from_options import CandidateOptions
from onethrone.plugins.system_files import schema, sources

TEMPLATE = Path(__file__).with_name("template.toml")
LEASE_TEMPLATE = Path(__file__).parents[1] / "leases" / "systems" / "template.toml"
DEFAULT_NAME, DEFAULT_LEASE_NAME = "my-system", "my-election"


def create(path: Path | None, source: str | None = None) -> list[Path]:
    """Writes a system file and the scripts that it refers to. Returns their paths, with the system file first.

    Args:
        path: Where to write it.  None: in the working directory, named after the source.
        source: The name of a system in the catalog, or None for the template.

    Raises:
        UsageError: One of the files exists or cannot be written.  No files are left behind in that case.
    """
    if source is not None and not registry.is_installed_file(source):
        known = ", ".join(name for name in registry.names() if registry.is_installed_file(name))
        raise UsageError(
            f"no built-in system file is named {source!r} (available: {known}); to start from a Compose file, give a "
            "path that ends in .yaml",
            where="--from",
        )
    path = _checked(path or Path(f"{source or DEFAULT_NAME}{notation.FILE}"))
    original = registry.file_of(source) if source else None
    if original is None:
        return _write({path: TEMPLATE.read_bytes().replace(b"THIS_FILE", os.fsencode(shlex.quote(path.name)))})
    scripts = [original.parent / name for name in sources.names(schema.read_document(original))]
    text = re.sub(rb'(?<=from = ")[^"]*/', b"", original.read_bytes())  # a script may be another system's
    return _write({path: text} | {path.parent / script.name: script.read_bytes() for script in scripts})


def create_for_compose(path: Path | None, compose: Path, members: list[str]) -> tuple[Path, str]:
    """Writes a system file for a Compose file, listing its cluster `members` if they are known.

    Returns the file's path, and the `--hosts` value to run it with. Raises UsageError.
    """
    path = _checked(path or Path(f"{schema.read(compose).name}{notation.FILE}"))
    text, count = document.render_template(compose.absolute(), path, members)
    return _write({path: text})[0], f"lab:{count}"


def create_for_lease(path: Path | None, options: CandidateOptions) -> tuple[Path, str]:
    """Writes a system file for a lease-based election: from the options if they have a command, or else the template.

    Returns the file's path, and the `--hosts` value to run it with. Raises UsageError.
    """
    path = _checked(path or Path(f"{DEFAULT_LEASE_NAME}{notation.FILE}"))
    store = from_options.checked_store(options, Path.cwd())
    count = 0 if store == stores.NONE else options.stores or 1
    hosts = f"lab:{count + CANDIDATES}"
    if options.candidate:
        written = from_options.document(options, Path.cwd())
        del written["name"]
        return _write({path: from_options.to_toml(from_options.relative_to(path.parent, written))})[0], hosts
    values = {
        "THIS_FILE": shlex.quote(path.name),
        "THE_HOSTS": hosts,
        "THE_STORE": json.dumps(from_options.relative_to(path.parent, {"store": store})["store"]),
        "THE_COUNT": str(count),
        "THE_LEASE": f"{options.lease_s or stores.create(store, Ensemble({})).default_lease_s:g}",
    }
    text = re.sub("|".join(values), lambda match: values[match[0]], LEASE_TEMPLATE.read_text(encoding="utf-8"))
    return _write({path: text.encode()})[0], hosts


def _checked(path: Path) -> Path:
    """Returns the path unchanged, or raises UsageError if it is not a valid name for a system file."""
    if path.suffix != notation.FILE or not schema.NAME.fullmatch(path.stem):
        message = f"must consist of at most 31 letters, digits, '_' and '-', followed by {notation.FILE}"
        raise UsageError(f"{path}: the name of a system file {message}")
    return path


def _write(contents: dict[Path, bytes]) -> list[Path]:
    """Creates the files, and returns their paths.

    If a file exists or cannot be written, this deletes the files that it has created, and raises UsageError.
    """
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
                raise UsageError(f"{path} already exists", remedy="Choose another name or folder.") from None
            raise UsageError(f"{path}: cannot be written: {getattr(error, 'strerror', error)}") from None
    return written
