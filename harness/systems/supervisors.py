"""What the harness expects from a supervisor: a plug-in's program on the host that starts and polls a server.

Such a program cannot import this module, so it has its own copies of these constants.
"""

from __future__ import annotations

LOG_MAX = 256 << 20
"""The exact size, in bytes, at which a supervisor may cut off a log without saying so. Other logs can be larger."""
PREFIX = "onethrone> "
"""Starts what the supervisor itself adds to the server's log. It is never quoted as the server's output."""
OUTPUT_DROPPED = PREFIX + '{"error": "the log exceeds '
"""Starts the line with which a supervisor says that it drops the server's further output."""
OWN_ERRORS = "onethrone-errors.log"
"""The file in the run's folder for the supervisor's tracebacks, which are our errors and not the system's."""
