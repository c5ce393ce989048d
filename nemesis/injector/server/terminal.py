"""A terminal for a server's output, and the program that reads it.

The model.  Most programs flush each line only if they write to a terminal.  A server whose definition names a `reader`
gets one as its stdout and stderr.  The reader has the other end as its stdin, and the server's files as its output.

The rules:

1.  The reader is in a session of its own, so no fault reaches it.  It lasts through all restarts of the server.
2.  It gets SIGTERM at the server's final stop.  It must also exit when its parent is no longer the process in
    ONETHRONE_INJECTOR.
3.  The terminal is raw: no echo, and no carriage returns.  It is nobody's controlling terminal, so it sends no signals.
"""

from __future__ import annotations

import fcntl
import os
import struct
import subprocess
import termios
import time
import tty
from collections.abc import Generator
from typing import IO, Any

from onethrone.nemesis.injector.deadlines import DEADLINES

END_S = 12.0
"""Seconds that a reader has to clean up."""
ROWS, COLUMNS = 50, 500
"""Wide, so that programs do not wrap their lines."""


class Terminal:
    """Starts the reader.  Raises OSError."""

    def __init__(self, definition: dict[str, Any], environment: dict[str, str], stdout: IO[bytes]) -> None:
        master, self.descriptor = os.openpty()
        try:
            tty.setraw(self.descriptor)
            fcntl.ioctl(self.descriptor, termios.TIOCSWINSZ, struct.pack("4H", ROWS, COLUMNS, 0, 0))
            self._reader = subprocess.Popen(
                definition["reader"],
                cwd=definition.get("cwd") or None,
                env={**environment, "ONETHRONE_INJECTOR": str(os.getpid())},
                stdin=master,
                stdout=stdout,
                stderr=stdout,
                start_new_session=True,
            )
        except (OSError, termios.error) as error:
            os.close(self.descriptor)
            raise OSError(*error.args) from None
        finally:
            os.close(master)

    def exit_code(self) -> int | None:
        """None while the reader runs."""
        return self._reader.poll()

    def close(self) -> Generator[float, None, None]:
        """End the reader.  Yields seconds to wait."""
        self._reader.terminate()
        until = time.monotonic() + DEADLINES.scaled(END_S)
        while self._reader.poll() is None and time.monotonic() < until:
            yield 0.005
        self._reader.kill()
        os.close(self.descriptor)
