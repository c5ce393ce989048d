"""Downloads a server's data folder from a host.

One command sends the folder as a compressed archive. The host is not trusted, so we extract only regular files at the
top level of the folder, and the total size is limited to `MAX_BYTES`.
"""

from __future__ import annotations

import io
import shutil
import tarfile
import zlib
from pathlib import Path

from onethrone.harness import HostError
from onethrone.harness.hosts.ssh.remote import Remote

MAX_BYTES = 48 << 20
ARCHIVE_MAX_BYTES = MAX_BYTES + (8 << 20)
"""Maximum size of the decompressed archive, which includes tar's headers and padding."""

_SEND = """
kib=$(du -sk -- "$1" | cut -f1) || exit 1
test "$kib" -le "$2" || { echo "it has $((kib / 1024)) MiB, and $(($2 / 1024)) are the limit" >&2; exit 1; }
tar -C "$1" -czf - .
"""


def fetch(remote: Remote, path: str, local: Path, deadline_s: float) -> None:
    """Copies the files in the host's folder `path` into the new folder `local`.

    On failure, removes `local` and raises HostError.
    """
    argv = ["sh", "-c", _SEND, "sh", path, str(MAX_BYTES >> 10)]
    packed = remote.run(argv, deadline_s=deadline_s, idempotent=True).stdout
    try:
        local.mkdir()
        _unpack(packed, local)
    except (OSError, tarfile.TarError, zlib.error, ValueError) as error:
        shutil.rmtree(local, ignore_errors=True)
        raise HostError(remote.name, f"cannot save a copy of {path} in {local}: {error}") from None


def _unpack(packed: bytes, local: Path) -> None:
    """Extracts the top-level regular files of a tar.gz archive into `local`. Raises ValueError if it is too large."""
    gzip = zlib.decompressobj(wbits=31)  # 31 selects the gzip format
    data = gzip.decompress(packed, ARCHIVE_MAX_BYTES)
    if gzip.unconsumed_tail:
        raise ValueError("the archive is larger than the host reported")
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
        for member in archive:
            name = member.name.removeprefix("./")
            if not member.isreg() or "/" in name or name == "..":
                continue
            file = archive.extractfile(member)
            if file is not None:
                (local / name).write_bytes(file.read())
