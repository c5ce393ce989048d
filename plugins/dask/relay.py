"""The two functions that a controller calls inside a Dask worker. They start its runner, and forward messages to it.

A worker serves many campaigns, for weeks. So it loads none of their code, and not even most of Onethrone, and keeps one
runner per campaign. On the runner's pipes, each message is preceded by its length in `HEADER_BYTES` bytes.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import sys
from asyncio.subprocess import PIPE, Process

from onethrone.harness.runs.series.child import CHILD_MODULE

HEADER_BYTES = 8

RUNNER = f"{__package__}.runner"
"""The runner's module. A Dask worker does not import it, because that would block its event loop."""

_runners: dict[str, tuple[str, Process]] = {}
"""The session and the process, by campaign."""


async def start_runner(campaign: str, session: str, lease_s: float) -> bytes:
    """Starts a runner for the campaign, replacing any from an earlier session. Returns the runner's `code_digest`."""
    logging.getLogger("distributed.worker").addFilter(_is_worth_logging)
    for name, (_, earlier) in list(_runners.items()):
        if name == campaign or earlier.returncode is not None:
            del _runners[name]
            _stop(earlier)
    argv = ["-P", "-m", CHILD_MODULE, str(os.getpid()), "module", RUNNER, "runner", str(lease_s)]
    process = await asyncio.create_subprocess_exec(
        sys.executable, *argv, stdin=PIPE, stdout=PIPE, start_new_session=True
    )
    _runners[campaign] = session, process
    return await _receive(process)


async def call_runner(campaign: str, session: str, message: bytes | None) -> bytes:
    """Sends a message to the campaign's runner, and returns its reply. If `message` is None, stops the runner instead.

    Raises RuntimeError if the runner has exited, or belongs to another session.
    """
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
    """Returns the message with its length prepended, ready for a runner's pipe."""
    return len(message).to_bytes(HEADER_BYTES) + message


async def _receive(process: Process) -> bytes:
    """Reads one length-prefixed message from the runner. Raises RuntimeError if the runner has exited."""
    assert process.stdout is not None
    try:
        return await process.stdout.readexactly(int.from_bytes(await process.stdout.readexactly(HEADER_BYTES)))
    except asyncio.IncompleteReadError:
        raise RuntimeError("the campaign's process on the worker has exited; see the worker's log") from None


def _stop(process: Process) -> None:
    """Sends SIGTERM to the process, unless it has already exited."""
    with contextlib.suppress(ProcessLookupError):
        process.terminate()


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Returns False for the log record that Dask writes for each `call_runner` call, about once a second."""
    return record.args != (call_runner.__name__,)
