"""A script with which a system's plug-in inspects a host."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from onethrone.harness.systems.interface import Program


class Script(NamedTuple):
    """A shell command to run on a host, with the files, programs and extra environment variables that it needs."""

    command: str
    files: Mapping[str, bytes]
    programs: Sequence[Program]
    env: Mapping[str, str]
