"""Lets libfaketime skew a candidate's wall clock, and finds out where it cannot.  Standard library only, Python 3.9.

The model.  If a run has a clock fault, the injector preloads libfaketime into the stand-in, and the candidate inherits
it (`nemesis.injector.faketime`).  The reader and the probe never have it.

The rules:

1.  Only the wall clock is skewed, as by NTP or an operator.  With a faked monotonic clock, libfaketime 0.9.10 makes
    every timed wait of Python 3.11 hang, so a correct candidate would miss its own deadlines.
2.  With a true monotonic clock, it makes that Python's `time.sleep` fail with EINVAL.  So Python sleeps in `select`.
3.  The injector verifies a skew on a process of its own.  That proves something only if the candidate reads the clock
    through the library, too.  A Go program does not, and gets the skew in its vDSO (`nemesis.injector.vdso`).  For
    other static programs, and for Go on other architectures, the run is refused before its first fault.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import time
from collections.abc import Iterable
from typing import Callable

FILE_VARIABLE = "FAKETIME_TIMESTAMP_FILE"
GO_MAGIC = b"\xff Go buildinf:"
LOAD_S = 0.5
"""Seconds that a new process gets to load its libraries."""
SITECUSTOMIZE = """\
import select, time
def sleep(seconds, _select=select.select):
    _select([], [], [], seconds)
time.sleep = staticmethod(sleep) if callable(staticmethod(sleep)) else sleep
"""
"""Rule 2.  Like the original, it does not become a method if a class has it as an attribute."""


def prepare(folder: str, chown: Callable[[str], None]) -> None:
    """In the stand-in: share its libfaketime with the candidate's user, and set the environment for rule 2."""
    for name in (f"faketime_shm_{os.getpid()}", f"sem.faketime_sem_{os.getpid()}"):
        with contextlib.suppress(FileNotFoundError):
            chown(f"/dev/shm/{name}")
    site = os.path.join(folder, "skewed-python")
    if not os.path.exists(os.path.join(site, "sitecustomize.py")):
        os.makedirs(site, exist_ok=True)
        os.chmod(site, 0o755)
        with open(os.path.join(site, "sitecustomize.py"), "w", encoding="ascii") as file:
            os.fchmod(file.fileno(), 0o644)
            file.write(SITECUSTOMIZE)
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (site, os.environ.get("PYTHONPATH"))))


def why_not_skewed(pids: Iterable[int]) -> str:
    """Why a skew would not reach one of these processes; "" if it reaches all."""
    for pid in pids:
        with contextlib.suppress(OSError, ValueError):  # it has exited
            name = os.path.basename(os.readlink(f"/proc/{pid}/exe"))
            if _is_go(pid):
                if os.uname().machine == "x86_64":
                    continue
                return f"{name} is a Go program, whose clock can be skewed only on x86-64"
            if not _has_library(pid):
                time.sleep(LOAD_S)
                if not _has_library(pid):
                    return f"{name} has not loaded libfaketime: it is linked statically, or LD_PRELOAD was cleared"
    return ""


def _is_go(pid: int) -> bool:
    with open(f"/proc/{pid}/exe", "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as program:
        return program.find(GO_MAGIC) >= 0


def _has_library(pid: int) -> bool:
    with open(f"/proc/{pid}/maps", "rb") as file:
        maps = file.read()
    return not maps or b"libfaketime" in maps
