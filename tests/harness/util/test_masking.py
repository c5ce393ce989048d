"""Secrets are found in the forms in which servers print them."""

from __future__ import annotations

import base64
import html
import json
import shlex
from pathlib import Path
from urllib.parse import quote_plus

import pytest

from onethrone.harness.util.masking import Mask

SECRET = "zq1 'zq2' \"zq3\" <zq4é>"


@pytest.mark.parametrize(
    "printed",
    [
        SECRET,
        json.dumps(SECRET),
        json.dumps(SECRET, ensure_ascii=False).replace("<", "\\u003c").replace(">", "\\u003e"),
        repr(SECRET),
        shlex.quote(SECRET),
        quote_plus(SECRET),
        quote_plus(SECRET).lower(),
        html.escape(SECRET),
        SECRET.encode().hex(),
        base64.b64encode(SECRET.encode()).decode(),
    ],
)
def test_a_line_and_its_file_lose_the_secret_and_keep_their_length(tmp_path: Path, printed: str) -> None:
    line, log = f"before {printed} after\n", tmp_path / "log"
    log.write_text(line, encoding="utf-8")
    Mask([SECRET]).file(log)
    masked = Mask([SECRET]).text(line)
    assert masked.translate(dict.fromkeys(b"*'\"=")) == "before  after\n"
    assert len(masked) == len(line.encode())
    assert log.read_text() == masked


@pytest.mark.parametrize("user", ["a", "ab", "abc"])
def test_a_secret_is_found_anywhere_in_base64(user: str) -> None:
    masked = Mask([SECRET]).text(base64.b64encode(f"{user}:{SECRET}@host".encode()).decode())
    rest = base64.b64decode(masked.replace("*", "A"))
    assert (rest.startswith(user.encode()), b"zq" in rest, rest.endswith(b"@host")) == (True, False, True)


def test_each_line_of_a_long_secret_is_masked() -> None:
    assert Mask(["first line\n}\nlast line\n"]).text("last line } first line") == "********* } **********"
