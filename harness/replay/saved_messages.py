"""`messages.json`: the messages between the servers of a simulated run, so that its report needs no replay."""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.history.op import TIME_MAX
from onethrone.harness.replay.messages import Exchange
from onethrone.harness.util.filesystem import files

FILE_NAME = "messages.json"


def write(run: Path, exchange: Exchange) -> None:
    """Saves the messages in a run's folder. Raises OSError."""
    (run / FILE_NAME).write_bytes(msgspec.json.encode(exchange))


def read(run: Path) -> Exchange | None:
    """Returns the messages that are saved in a run's folder, or None if the file is missing, too large or corrupt."""
    try:
        exchange = msgspec.json.decode(files.read(run / FILE_NAME), type=Exchange)
    except (OSError, *JSON_ERRORS):
        return None
    times, hosts, descriptions = range(-1, TIME_MAX), range(len(exchange.hosts)), range(len(exchange.descriptions))
    is_valid = all(
        sent in times and received in times and sender in hosts and receiver in hosts and description in descriptions
        for sent, received, sender, receiver, description, _, _, _ in exchange.rows
    )
    return exchange if is_valid else None
