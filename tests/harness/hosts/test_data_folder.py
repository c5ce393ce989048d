"""A folder of a host is fetched whole, or not at all, whatever the host sends (harness/hosts/data_folder.py)."""

from __future__ import annotations

import gzip
import io
import subprocess
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness import HostError
from onethrone.harness.hosts import data_folder
from onethrone.harness.hosts.ssh.remote import Completed, Remote


class ThisHost(Remote):
    """A host that is this machine; or one that answers with `sends`."""

    def __init__(self, sends: bytes | None = None) -> None:
        super().__init__("n1")
        self.sends = sends

    def run(self, command: str | Sequence[str], **_: Any) -> Completed:
        if self.sends is not None:
            return Completed(self.sends, b"", 0)
        done = subprocess.run(list(command), capture_output=True, timeout=30, check=False)
        if done.returncode != 0:
            raise HostError(self.name, done.stderr.decode().strip())
        return Completed(done.stdout, done.stderr, 0)


def test_a_folder_arrives_as_it_is_and_one_that_is_too_large_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    there = tmp_path / "there"
    there.mkdir()
    (there / "log.1").write_bytes(b"a" * 100_000)
    (there / "acceptedEpoch").write_bytes(b"3")
    data_folder.fetch(ThisHost(), str(there), tmp_path / "here", 30)
    assert {file.name: file.stat().st_size for file in (tmp_path / "here").iterdir()} == {
        "log.1": 100_000,
        "acceptedEpoch": 1,
    }
    monkeypatch.setattr(data_folder, "MAX_BYTES", 50 << 10)
    with pytest.raises(HostError, match="are the limit"):
        data_folder.fetch(ThisHost(), str(there), tmp_path / "again", 30)
    assert not (tmp_path / "again").exists()


def archive(*members: tarfile.TarInfo) -> bytes:
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w:gz") as tar:
        for member in members:
            tar.addfile(member, io.BytesIO(b"x" * member.size))
    return written.getvalue()


def member(name: str, kind: bytes = tarfile.REGTYPE, link: str = "") -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.linkname, info.size = kind, link, 3 if kind == tarfile.REGTYPE else 0
    return info


def test_a_host_can_write_nowhere_else(tmp_path: Path) -> None:
    sent = archive(
        member("../out"), member("/out"), member("a/b"), member(".."), member("link", tarfile.SYMTYPE, "/etc/passwd"),
        member("pipe", tarfile.FIFOTYPE), member("./log.1"),
    )  # fmt: skip
    data_folder.fetch(ThisHost(sent), "/data", tmp_path / "here", 30)
    assert [path.name for path in tmp_path.rglob("*")] == ["here", "log.1"]


@pytest.mark.parametrize(
    "sent",
    [b"", b"no archive", gzip.compress(bytes(data_folder.ARCHIVE_MAX_BYTES + 9), 1), archive(member("a"))[:60]],
    ids=["nothing", "no archive", "too large", "cut"],
)
def test_what_is_no_whole_archive_leaves_nothing(sent: bytes, tmp_path: Path) -> None:
    with pytest.raises(HostError, match="cannot save a copy"):
        data_folder.fetch(ThisHost(sent), "/data", tmp_path / "here", 30)
    assert not (tmp_path / "here").exists()
