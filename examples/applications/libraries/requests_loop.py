"""Answers Onethrone's requests for the Python clients in this folder (docs/applications.md)."""

import logging
import sys
from collections.abc import Callable, Iterable

IS_TUNED = sys.argv[1:] == ["tuned"]

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")


def serve(write: Callable[[int], object], read_all: Callable[[], Iterable[object]]) -> None:
    """Reads requests from stdin, and prints one answer for each."""
    for line in sys.stdin:
        verb, _, value = line.strip().partition(" ")
        try:
            if verb == "write":
                write(int(value))
                print("ok", flush=True)
            else:
                print("ok", *read_all(), flush=True)
        except Exception as error:  # noqa: BLE001 - each library has its own errors
            reason = " ".join(f"{type(error).__name__}: {error}".split())
            logging.getLogger("client").warning(reason)
            # After an error, we cannot know whether a write has happened.
            print("info" if verb == "write" else "fail", reason, flush=True)
