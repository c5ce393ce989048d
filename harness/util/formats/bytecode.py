"""Compiles the programs for hosts with this machine's system Python, and caches the bytecode.

Hosts run their distribution's Python, which is usually older than ours and so cannot load our bytecode. Lab hosts run
this machine's system Python, and other hosts often have the same release. Without bytecode, a host spends a quarter of
a second on compiling whenever it starts a server or an injector.

The cache has one file for each program, so it does not grow. A file that is out of date, damaged or inaccessible only
means that its program is compiled again.
"""

from __future__ import annotations

import contextlib
import hashlib
import marshal
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.util.filesystem import files, user_dirs

SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin"
"""Where lab hosts find `python3`. The caller's own PATH may lead to a virtual environment."""

_DEADLINE_S = 60
_MARSHAL_VERSION = 2  # every Python reads it, and equal values give equal bytes
_CHECKSUM_BYTES = hashlib.sha256().digest_size

# The flag 1 marks a `.pyc` file that Python loads without comparing it with its source (PEP 552).
_COMPILER = r"""
import importlib.util, marshal, sys

compiled = {}
for name, source in marshal.load(sys.stdin.buffer).items():
    header = importlib.util.MAGIC_NUMBER + b"\1\0\0\0" + importlib.util.source_hash(source)
    compiled[name + "c"] = header + marshal.dumps(compile(source, name, "exec"))
marshal.dump(compiled, sys.stdout.buffer)
"""


def system_python() -> str | None:
    """Returns the path of the Python that lab hosts run, or None if this machine has none."""
    if sys.platform != "linux":  # on macOS, /usr/bin/python3 may only open a dialog that offers to install Xcode
        return None
    return shutil.which("python3", path=SYSTEM_PATH)


def compile_for_hosts(program: str, sources: Mapping[str, bytes]) -> dict[str, bytes]:
    """Returns a `.pyc` file for each `.py` file, or no files if the system Python is missing or cannot compile them.

    Args:
        program: A name that stays the same when the sources change, and that no other program has.
        sources: The content of each `.py` file, by its path in the program's archive.
    """
    python = system_python()
    if python is None:
        return {}
    request = marshal.dumps(dict(sorted(sources.items())), _MARSHAL_VERSION)
    inputs = f"{os.path.realpath(python)} {os.stat(python).st_mtime_ns} {_COMPILER}".encode() + request
    answer = _load(program, inputs)
    if answer is None:
        answer = _compile(python, request)
        if answer is None:
            return {}
        _save(program, inputs, answer)
    compiled: dict[str, bytes] = marshal.loads(answer)
    return compiled


def _compile(python: str, request: bytes) -> bytes | None:
    """Returns the compiler's output, or None if it fails. Hosts then use the sources, and report any error in them."""
    command = [python, "-I", "-S", "-c", _COMPILER]
    try:
        return subprocess.run(command, input=request, capture_output=True, timeout=_DEADLINE_S, check=True).stdout
    except OSError, subprocess.SubprocessError:
        return None


def _load(program: str, inputs: bytes) -> bytes | None:
    """Returns the compiler's cached output for these inputs, or None if the cache has no usable copy."""
    with contextlib.suppress(OSError, UsageError), _path(program).open("rb") as file:
        # The file holds code, and sudo may have left us with another user's home directory.
        if os.fstat(file.fileno()).st_uid == os.geteuid():
            checksum, answer = file.read(_CHECKSUM_BYTES), file.read()
            if checksum == _checksum(inputs, answer):
                return answer
    return None


def _save(program: str, inputs: bytes, answer: bytes) -> None:
    """Writes the compiler's output to the program's cache file. Does nothing if the cache is not writable."""
    with contextlib.suppress(OSError, UsageError):
        _path(program).parent.mkdir(0o700, parents=True, exist_ok=True)
        files.write_atomically(_path(program), _checksum(inputs, answer) + answer)


def _checksum(inputs: bytes, answer: bytes) -> bytes:
    """Returns a hash that changes both if a cache file is out of date and if it is damaged."""
    return hashlib.sha256(inputs + answer).digest()


def _path(program: str) -> Path:
    """Returns the path of a program's cache file. Raises UsageError if the user has no home directory."""
    return user_dirs.cache() / "bytecode" / hashlib.sha256(program.encode()).hexdigest()[:32]
