"""A pseudo-terminal for a server's output, and the program that reads it.

Most programs flush each line only if they write to a terminal. A server whose definition names a `reader` gets a
terminal as its stdout and stderr. The reader has the other end as its stdin, and writes to the server's log file.

The rules:

1.  The reader has its own session, so no fault affects it. It keeps running across restarts of the server.
2.  It gets SIGTERM at the server's final stop. It must also exit when its parent is no longer the process in
    ONETHRONE_INJECTOR.
3.  The terminal is raw: no echo, and no carriage returns. It is nobody's controlling terminal, so it sends no signals.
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
    """Opens a pseudo-terminal, and starts the definition's `reader` on it. Raises OSError.

    The server writes to `descriptor`.
    """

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
        """Returns the reader's exit code, or None while it is running."""
        return self._reader.poll()

    def close(self) -> Generator[float, None, None]:
        """Stops the reader with SIGTERM, or SIGKILL after END_S, and closes the terminal. Yields seconds to wait."""
        self._reader.terminate()
        until = time.monotonic() + DEADLINES.scaled(END_S)
        while self._reader.poll() is None and time.monotonic() < until:
            yield 0.005
        self._reader.kill()
        os.close(self.descriptor)
