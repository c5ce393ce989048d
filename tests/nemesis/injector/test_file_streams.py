"""Which lines of a streamed file can be trusted after a full disk (nemesis/injector/file_streams.py)."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.nemesis.injector.file_streams import TORN, FileStream, Line

JOINED = "leader of term 22027-01-04 heartbeat"


@pytest.mark.parametrize(("disk_has_filled", "expected"), [(True, {"line": JOINED, "why": TORN}), (False, JOINED)])
def test_a_line_that_was_written_in_parts_is_unreadable_once_the_disk_has_filled(
    tmp_path: Path, disk_has_filled: bool, expected: Line
) -> None:
    path = tmp_path / "server.log"
    stream, received = FileStream("log", str(path), 0), []
    with path.open("ab", buffering=0) as log:
        for part in (b"before\nleader of term 2", b"2027-01-04 heartbeat\nnext\n", b"after\n"):
            log.write(part)
            while push := stream.read(disk_has_filled):
                received += push["lines"]
    assert received == ["before", expected, "next", "after"]
