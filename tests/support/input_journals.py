"""Reading, rewriting and replaying the input journals of a run."""

from __future__ import annotations

import json
import zlib
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result

from onethrone.harness.cli.replay import replay


def command(*arguments: str | Path) -> Result:
    return CliRunner().invoke(replay, [str(word) for word in arguments], standalone_mode=False)


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines(keepends=True)


def rewrite(path: Path, number: int, change: Any) -> None:
    """Change the body of a journal's line (1 is the first), with a chain of CRCs that is right again."""
    crc, out = "00000000", []
    for at, line in enumerate(lines(path), 1):
        body = line.rstrip("\n")[len('{"crc":"01234567",') :]
        if at == number:
            body = json.dumps(change(json.loads("{" + body)), separators=(",", ":"))[1:]
        crc = f"{zlib.crc32((crc + body).encode()):08x}"
        out.append(f'{{"crc":"{crc}",{body}\n')
    path.write_text("".join(out))
