r"""Keeps secrets out of what this process shows and saves, as a CI service does: each one becomes asterisks.

Whoever learns a secret calls `hide`.  Lines and files from hosts, the history, logs and errors go through `masked`.

1.  A secret is found as it is, and as JSON, a URL, a shell or Base64 would write it.  So is each of its long lines.
2.  The text keeps its length in bytes, so offsets into a log stay right.
3.  A short secret counts only as a whole word, and one of under `CHARS_MIN` characters is too common to hide.

>>> Mask(["a/b&c-d", "admin"]).text("admin: dial tcp://me:a%2Fb%26c-d@db: ask an administrator")
'*****: dial tcp://me:***********@db: ask an administrator'
"""

from __future__ import annotations

import base64
import json
import mmap
import re
import shlex
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote, quote_plus

CHARS_MIN = 4
WORD_CHARS_MAX = 7
"""Maximum length of a secret that counts only as a whole word."""
_OWN_WORD = re.compile(r"[a-z_-]*")


class Mask:
    """Finds a fixed set of secrets."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self.secrets = frozenset(secrets)
        forms = {form for secret in self.secrets for form in _forms(secret) if len(form) >= CHARS_MIN}
        patterns = [
            re.escape(form) if len(form) > WORD_CHARS_MAX else rf"(?<![A-Za-z0-9]){re.escape(form)}(?![A-Za-z0-9])"
            for form in sorted(forms, key=len, reverse=True)
        ]
        self._pattern = re.compile(_encode("|".join(patterns) or "(?!)"))

    def text(self, text: str) -> str:
        return self._pattern.sub(lambda match: b"*" * len(match[0]), _encode(text)).decode(errors="surrogatepass")

    def file(self, path: Path) -> None:
        """Overwrite the secrets in a file.  Raises OSError."""
        if path.stat().st_size:
            with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as content:
                for start, end in [match.span() for match in self._pattern.finditer(content)]:
                    content[start:end] = b"*" * (end - start)


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def _forms(secret: str) -> Iterator[str]:
    lines = secret.strip().splitlines()
    for part in (line.strip() for line in lines if len(lines) == 1 or len(line.strip()) > WORD_CHARS_MAX):
        escaped = json.dumps(part, ensure_ascii=False)[1:-1]
        as_go_does = re.sub("[<>&]", lambda match: f"\\u{ord(match[0]):04x}", escaped)
        yield from (part, escaped, as_go_does, json.dumps(part)[1:-1], repr(part)[1:-1], part.replace("'", "'\\''"))
        yield from (quote(_encode(part), safe=""), quote_plus(_encode(part)), shlex.quote(f" {part}")[2:-1])
    if len(secret) > WORD_CHARS_MAX:
        yield base64.b64encode(_encode(secret)).decode().rstrip("=")


_masks = [Mask(())]


def hide(secrets: Iterable[str]) -> None:
    """Mask these texts from now on, until the process ends."""
    if new := set(secrets) - _masks[0].secrets:
        _masks[0] = Mask(new | _masks[0].secrets)


def masked(text: str) -> str:
    """The text without the secrets."""
    return _masks[0].text(text) if _masks[0].secrets else text


def masked_value(value: Any) -> Any:
    """The value of an op without the secrets.  Its keys stay, and so do single words: `kill` may be a password."""
    if not _masks[0].secrets:
        return value
    if isinstance(value, dict):
        return {key: masked_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value)(map(masked_value, value)) if type(value) in (list, tuple) else value
    return masked(value) if isinstance(value, str) and not _OWN_WORD.fullmatch(value) else value


def mask_files(paths: Iterable[Path]) -> None:
    """Overwrite the secrets in those of the paths that are files.  Raises OSError."""
    for path in paths if _masks[0].secrets else ():
        if path.is_file() and not path.is_symlink():
            _masks[0].file(path)
