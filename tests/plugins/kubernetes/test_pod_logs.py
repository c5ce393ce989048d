"""Following a container's output through the kubelet's log files."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from onethrone.plugins.kubernetes.injector.pods import logs

PREFIX = "2027-01-01T17:40:37.123456789Z stderr"


def append(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


def read(output: Iterator[bytes]) -> str:
    """Returns the output of enough polls to finish one file and read the next."""
    return b"".join(islice(output, 3)).decode()


def test_old_output_is_skipped_except_in_a_replacement_pod(tmp_path: Path) -> None:
    append(tmp_path / "0.log", f"{PREFIX} F old\n")
    assert read(logs.follow(tmp_path, from_start=False)) == ""
    assert read(logs.follow(tmp_path, from_start=True)) == "old\n"
    assert logs.recent(tmp_path) == b"old\n"


def test_split_lines_and_half_written_entries_are_joined(tmp_path: Path) -> None:
    append(tmp_path / "0.log", f"{PREFIX} P became \n{PREFIX} F lea")
    output = logs.follow(tmp_path, from_start=True)
    assert read(output) == "became "
    append(tmp_path / "0.log", f"der\n{PREFIX} F \n")
    assert read(output) == "leader\n\n"


def test_no_line_is_lost_or_repeated_across_a_rotation_and_a_restart(tmp_path: Path) -> None:
    append(tmp_path / "8.log", f"{PREFIX} F from an earlier start\n")
    (tmp_path / "9.log").touch()
    output = logs.follow(tmp_path, from_start=False)
    assert read(output) == ""
    append(tmp_path / "9.log", f"{PREFIX} F one\n")
    assert read(output) == "one\n"

    rotated = (tmp_path / "9.log").rename(tmp_path / "9.log.20270101-174037")
    assert read(output) == ""
    append(rotated, f"{PREFIX} F two\n")
    append(tmp_path / "9.log", f"{PREFIX} F three\n")
    assert read(output) == "two\nthree\n"

    append(tmp_path / "9.log", f"{PREFIX} F last words\n")
    append(tmp_path / "10.log", f"{PREFIX} F restarted\n")
    assert read(output) == "last words\nrestarted\n"
