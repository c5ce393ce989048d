"""The two functions that a controller calls inside a Dask worker.  They start its runner, and pass messages on.

A worker serves many campaigns, for weeks.  So it loads nothing of them, not even most of Onethrone, and keeps one
runner for each.  On the runner's pipes, each message follows its length in `HEADER_BYTES` bytes.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import sys
from asyncio.subprocess import PIPE, Process

from onethrone.harness.series.child import CHILD_MODULE

HEADER_BYTES = 8

_runners: dict[str, tuple[str, Process]] = {}
"""The session and the process, by campaign."""


async def start_runner(campaign: str, session: str, lease_s: float) -> bytes:
    """Replace the campaign's runner, which an earlier session may have left.  Returns its `code_digest`."""
    logging.getLogger("distributed.worker").addFilter(_is_news)
    for name, (_, earlier) in list(_runners.items()):
        if name == campaign or earlier.returncode is not None:
            del _runners[name]
            _stop(earlier)
    argv = ["-P", "-m", CHILD_MODULE, str(os.getpid()), "runner", str(lease_s)]
    process = await asyncio.create_subprocess_exec(
        sys.executable, *argv, stdin=PIPE, stdout=PIPE, start_new_session=True
    )
    _runners[campaign] = session, process
    return await _receive(process)


async def call_runner(campaign: str, session: str, message: bytes | None) -> bytes:
    """The runner's reply.  With None it is dismissed instead.  Raises RuntimeError if it is gone."""
    its_session, process = _runners.get(campaign, ("", None))
    if process is None or its_session != session or process.returncode is not None:
        raise RuntimeError("the campaign's process on the worker has exited")
    if message is None:
        _stop(process)
        await process.wait()
        return b""
    assert process.stdin is not None
    process.stdin.write(framed(message))
    return await _receive(process)


def framed(message: bytes) -> bytes:
    return len(message).to_bytes(HEADER_BYTES) + message


async def _receive(process: Process) -> bytes:
    assert process.stdout is not None
    try:
        return await process.stdout.readexactly(int.from_bytes(await process.stdout.readexactly(HEADER_BYTES)))
    except asyncio.IncompleteReadError:
        raise RuntimeError("the campaign's process on the worker has exited; see the worker's log") from None


def _stop(process: Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.terminate()


def _is_news(record: logging.LogRecord) -> bool:
    """Dask would log a line for each call, every second of the night."""
    return record.args != (call_runner.__name__,)
