"""Reads a Compose file into services, or refuses it with all of its problems at once."""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import re
import stat
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.systems.compose import config, keys, model, mounts, secrets
from onethrone.harness.systems.compose.keys import Finding, Rule
from onethrone.harness.systems.compose.model import Content, Model
from onethrone.harness.systems.containers import Service


@dataclass(frozen=True, kw_only=True)
class Project:
    """What a Compose file describes.

    Attributes:
        name: Compose's name for it.
        services: One for each container.  The replicas of `db` are `db-1`, `db-2` and so on, each with the alias `db`.
        notes: What was ignored or assumed, one sentence each, for the user to see.
        secrets: The values that must not be written down, by the variables that stand for them.
    """

    name: str
    services: Mapping[str, Service] = field(repr=False)
    notes: Sequence[str] = ()
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)


@functools.lru_cache(maxsize=16)
def read(path: Path) -> Project:
    """Read a Compose file.  Raises UsageError."""
    path = Path(os.path.abspath(path))
    loaded = config.load(path)
    findings = keys.findings(loaded.model)
    problems = [finding for finding in findings if finding.rule.treatment == "refused"]
    if problems:
        raise UsageError("\n".join(f"{path}: {problem}" for problem in problems))
    document = msgspec.to_builtins(msgspec.convert(loaded.model, Model, strict=False))
    separator = secrets.Separator(loaded.written, loaded.variables)
    document["services"] = {name: separator.service(name, each) for name, each in document["services"].items()}
    whole = msgspec.convert(secrets.filled(document, separator.values), Model)
    services = model.services(whole, str(path), lambda content: (content.file, os.path.isdir(content.file)))
    return Project(
        name=whole.name, services=services, notes=[*loaded.notes, *keys.notes(findings)], secrets=separator.values
    )
