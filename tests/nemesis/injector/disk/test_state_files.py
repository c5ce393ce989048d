"""Files in which servers keep their epochs and votes are reported each time that they are written, wherever they
appear.
"""

from __future__ import annotations

import glob
import shutil
from pathlib import Path

import pytest

from onethrone.nemesis.injector import inotify
from onethrone.nemesis.injector.disk import state_files
from onethrone.nemesis.injector.disk.state_files import StateFileWatcher
from onethrone.nemesis.injector.errors import Refused


class Watched:
    """The disk of one server, with a file `vote` in each of its folders."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.seen: list[str] = []
        self.disks = StateFileWatcher()
        self.disks.watch("server", [f"{glob.escape(str(root))}/*/vote"], self._report)

    def _report(self, paths: list[str]) -> None:
        self.seen += [f"{Path(path).parent.name}: {Path(path).read_text()}" for path in paths]

    def write(self, folder: str, vote: str) -> None:
        (self.root / folder).mkdir(exist_ok=True)
        (self.root / folder / "vote").write_text(vote)


@pytest.fixture
def watched(tmp_path: Path) -> Watched:
    return Watched(tmp_path)


def test_a_file_is_reported_when_it_is_found_and_each_time_that_it_was_written_or_replaced(watched: Watched) -> None:
    watched.write("a", "one")
    watched.disks.scan()
    watched.disks.scan()
    watched.write("a", "two")
    watched.disks.changed()
    new = watched.root / "a" / "new"
    new.write_text("three")
    new.rename(watched.root / "a" / "vote")
    watched.disks.changed()
    watched.disks.changed()
    assert watched.seen == ["a: one", "a: two", "a: three"]


def test_a_folder_that_was_removed_and_made_again_is_watched_again(watched: Watched) -> None:
    watched.write("a", "one")
    watched.disks.scan()
    shutil.rmtree(watched.root / "a")
    watched.disks.changed()
    watched.write("a", "two")
    watched.disks.scan()
    watched.write("a", "three")
    watched.disks.changed()
    assert watched.seen == ["a: one", "a: two", "a: three"]


def test_where_the_kernel_cannot_watch_every_look_reads_every_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inotify, "_libc", lambda: None)
    watched = Watched(tmp_path)
    assert watched.disks.fd == -1
    for vote in ("one", "two"):
        watched.write("a", vote)
        watched.disks.scan()
    assert watched.seen == ["a: one", "a: two"]


def test_what_would_take_too_long_to_read_is_refused(tmp_path: Path) -> None:
    (tmp_path / "vote").write_bytes(bytes(state_files.BYTES_MAX + 1))
    with pytest.raises(Refused, match="contain more than"):
        state_files.read([str(tmp_path / "vote")])
