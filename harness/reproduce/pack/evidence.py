"""Masks secrets in what a run recorded: its history, its verdict and its logs.

The rules:

1.  A *distinctive* secret becomes asterisks wherever it appears, in every encoding that `harness.util.masking` knows.
2.  A *common* one is very short, or a word that the run itself uses, such as `n1`, `leader` or `postgres`.  Masking it
    everywhere would corrupt the history, and the gaps would give it away.  So it is masked only after its name.
3.  In JSON, only strings change.  In any other file the text keeps its length, so offsets into a log stay right.

>>> EvidenceMask({"tiger-42": "token", "n1": "password"}, {"n1"}).text("n1 got tiger-42 and --password=n1")
'n1 got ******** and --password=**'
"""

from __future__ import annotations

import contextlib
import json
import mmap
import re
import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import IO, Any
from urllib.parse import unquote

from onethrone.checker.history import JSON_ERRORS, HistoryError, read
from onethrone.harness.plan.left_out import DEPTH_MAX
from onethrone.harness.systems import registry
from onethrone.harness.util import masking, secret_detection
from onethrone.harness.util.filesystem import files, private_files, saved_copies

MASKED_SETTING = "********"
_MAY_BE_COMMON = re.compile(r"[A-Za-z][a-z_-]{,23}|[\w.:-]{,6}|[\d.]{,15}")
_FREE_TEXT = ("settings", "line", "text", "last_lines", "evidence", "error", "argv", "command", "message")
"""History keys with arbitrary text. A secret that appears there does not count as a word that the run uses."""
_COMPRESSED = (b"\x1f\x8b", b"\xfd7zXZ", b"BZh9", b"\x28\xb5\x2f\xfd", b"PK\x03\x04")


def common_secrets(values: Collection[str], run: Path, names: Iterable[str], code: str) -> set[str]:
    """Returns the secrets that are too common to mask everywhere: very short ones, and words that the run itself uses.

    Args:
        values: The secrets.
        run: The run's folder.
        names: The names of the run's files.
        code: The text of its inputs, after their secrets were replaced. A short word in it, such as `data`, is common.
    """
    common = {value for value in values if len(value.strip()) < masking.CHARS_MIN}
    if maybe_common := {value for value in values if _MAY_BE_COMMON.fullmatch(value)} - common:
        text = " ".join([*map(unquote, names), saved_copies.text_of(run / "schedule.json")])
        words = {*secret_detection.WELL_KNOWN, *registry.names(), *_words_of_history(run, maybe_common)}
        words |= {*re.findall(r"[^\W_]+", text), *re.findall(r"[\w-]+", text)}
        words |= set(re.findall(rf"(?<![A-Za-z0-9])[a-z]{{1,{masking.WORD_CHARS_MAX}}}(?![A-Za-z0-9])", code))
        common |= {value for value in maybe_common if value in words or secret_detection.is_plain_word(value)}
    return common


def _words_of_history(run: Path, wanted: set[str]) -> set[str]:
    """Returns the `wanted` strings that the history uses as a process, type, function, key or structured value."""
    found: set[str] = set()
    with contextlib.suppress(HistoryError):
        for op in read(run):
            found |= wanted.intersection([str(op.process), op.type, op.f, *_structure(op.value)])
    return found


def _structure(value: Any, depth: int = 0) -> Iterator[str]:
    """Yields the keys in an op's value, and the strings that checkers may compare. Skips free text and secrets."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict) and depth < DEPTH_MAX:
        for key, item in value.items():
            yield key
            if key not in _FREE_TEXT and not (isinstance(item, str) and secret_detection.is_secret(key, item)):
                yield from _structure(item, depth + 1)
    elif isinstance(value, list) and depth < DEPTH_MAX:
        for item in value:
            yield from _structure(item, depth + 1)


def logged_keys(path: Path) -> Iterator[str]:
    """Yields the Base64 lines of each private key that a server printed into this log. Raises OSError."""
    if path.stat().st_size:
        with files.open_file(path) as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            blocks = [match[0] for match in re.finditer(private_files.KEY_BLOCK.encode(), content)]
        for block in blocks:
            yield from secret_detection.key_lines(block.decode(errors="replace"))


def is_opaque(path: Path) -> bool:
    """Returns True if a search could miss a secret in the file, because it is compressed or is an HTML report."""
    with files.open_file(path) as file:
        return path.suffix == ".html" or file.read(8).startswith(_COMPRESSED)


class EvidenceMask:
    """Masks a fixed set of secrets in a run's history, verdict and logs.

    Args:
        names: Maps each secret value to its name.
        common: The values that are masked only after their name or as a password, because they are ordinary words.
    """

    def __init__(self, names: Mapping[str, str], common: Collection[str]) -> None:
        self._values = set(names)
        self._anywhere = masking.Mask(self._values - set(common))
        own_labels = {re.escape(names[value]).replace("_", "[_.-]?") for value in common}
        labels = "|".join(["pass[a-z]*", "pwd", *sorted(own_labels)])
        values = "|".join(map(re.escape, sorted(common, key=len, reverse=True))) or "(?!)"
        after_name = rf"""((?i:{labels})["'\\]*(?: ?[=:] ?|["'\\]*, ["'\\]| )["'\\]*|://[\w.-]*:(?=\S+@))"""
        self._named = re.compile(rf"{after_name}({values})(?![A-Za-z0-9])".encode()) if common else None

    def text(self, text: str) -> str:
        """Returns the text with the secrets replaced by asterisks."""
        data = self._anywhere.text(text).encode(errors="surrogatepass")
        if self._named:
            data = self._named.sub(lambda match: match[1] + b"*" * len(match[2]), data)
        return data.decode(errors="surrogatepass")

    def copy_log(self, source: Path, target: Path) -> None:
        """Copies a log file, and overwrites the secrets in the copy with asterisks. Raises OSError."""
        with files.open_file(source) as original, target.open("wb") as copy:
            shutil.copyfileobj(original, copy)
        self._anywhere.file(target)
        if self._named and target.stat().st_size:
            with target.open("r+b") as file, mmap.mmap(file.fileno(), 0) as content:
                for start, end in [match.span(2) for match in self._named.finditer(content)]:
                    content[start:end] = b"*" * (end - start)

    def copy_json(self, documents: Iterable[bytes], target: IO[bytes]) -> None:
        """Writes JSON documents to `target` with the secrets masked. Raises OSError.

        `documents` are the lines of a JSON Lines file, or the whole content of a JSON file as one item.
        """
        for document in documents:
            may_have_secret = b'"settings"' in document or self._anywhere.is_in(document)
            if may_have_secret or (self._named and self._named.search(document)):
                target.write(self._json(document))
            else:
                target.write(document)

    def _json(self, document: bytes) -> bytes:
        """Returns a JSON document with the secrets in its strings masked. Invalid JSON is masked as plain text."""
        try:
            value = json.loads(document)
            masked = self._value(value)
        except (*JSON_ERRORS, ValueError):  # a crash may have truncated the last line
            return self.text(document.decode(errors="replace")).encode()
        if masked == value:
            return document
        return f"{json.dumps(masked, separators=(',', ':'))}\n".encode()

    def _value(self, value: Any, name: str = "") -> Any:
        """Returns a decoded JSON value with its secrets masked, at any depth. `name` is the value's key."""
        if isinstance(value, dict):
            settings = name == "settings"
            return {
                key: MASKED_SETTING if settings and self._is_secret_setting(key, item) else self._value(item, key)
                for key, item in value.items()
            }
        if isinstance(value, list):
            return [self._value(item) for item in value]
        return self.text(value) if isinstance(value, str) else value

    def _is_secret_setting(self, name: str, value: Any) -> bool:
        """Returns True if a setting's whole value is a secret, so that it must be replaced by `MASKED_SETTING`."""
        if type(value) is int:
            return secret_detection.is_secret_number(name, value)
        return isinstance(value, str) and value in self._values and secret_detection.is_secret(name, value)
