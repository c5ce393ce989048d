# ruff: noqa: PLR0911, RUF005
"""Mutations of text: by bytes, by tokens, by fields, by types, by size and by nesting.

`mutated(rng, data, grammar)` returns a variant of `data`.  The grammar says which fields a mutation by fields sees:
those of a JSON object a line ("jsonl"), of one JSON document ("json"), or none ("text", "bytes").  Everything is
generated from `rng`, so a seed and a number name one input.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable
from random import Random
from typing import Any

NUMBERS = [
    "0",
    "-0",
    "1",
    "-1",
    "2",
    "3",
    "5",
    "51",
    "99",
    "100",
    "255",
    "256",
    "65535",
    "65536",
    "99999",
    "2147483647",
    "2147483648",
    "-2147483648",
    "-2147483649",
    "4294967296",
    "9007199254740993",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775809",
    "18446744073709551616",
    "0.5",
    "-0.5",
    "1e-9",
    "5e-324",
    "1e9",
    "1e18",
    "1e19",
    "1e308",
    "1e309",
    "-1e309",
    "1e999",
    "nan",
    "inf",
    "-inf",
    "NaN",
    "Infinity",
    "0x10",
    "1_000",
    "007",
    "+1",
    "1e",
    "1.",
    ".5",
    "٣",
    "²",
    "½",
] + ["9" * 400, "9" * 5000, "1" + "0" * 30, "0." + "0" * 400 + "1"]
WORDS = [
    "", " ", "\t", "\n", "\r", "\0", "\x1b[31m", "\x1b]0;title\x07", "\u202eevil", "\u2028", "\x85", "\ufeff", "\u200b",
    "\ud800", "\U0001f600", "é" * 300, "x" * 300, "x" * 70_000, "..", "../..", ".", "/", "~", "-", "--", "--help", "%s", "%", "{}",
    "{0}", "{", "}", "[", "]", '"', "'", "\\", "\\u0000", "#", ",", ",,", ":", "::", "::1", "[::1]", "a:b", "=", "null", "true",
    "None", "none", "all", "n1", "n2", "n9", "N1", "n1,n1", "127.0.0.1", "127.0.0.1:1", "0.0.0.0", "localhost", "lab:0", "lab:1",
    "lab:3", "lab:-1", "lab:50", "lab:51", "lab:", "lab:x", "lab:1e3", "containers:2", "vms:2", "ssh:", "kill", "pause", "leader",
    "half-quorum", "onethrone", "zookeeper", "1s", "1m", "10h", "-1s", "1.5s", "1e400s", "nans", "infs", "1 s", "0s", "9" * 30 + "h",
    "unique-leader", "convergence", "0:10", "10:0", "0:", ":", "1,2,3/4,5,6", "1,1/2", "1=2", "1=-1", "1=9999999999999999999",
    "os:path", "os.path:join", "json:JSONDecoder", "nothere:X", ":X", "a.b:", "schema", "__class__", "run", "end", "n1 n2",
]  # fmt: skip
_TOKEN = re.compile(rb"[A-Za-z_][A-Za-z0-9_.-]*|-?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|\"[^\"\n]*\"|\s+|.", re.S)
DEPTHS = (30, 600, 5_000, 100_000)
LARGE_BYTES = 3 << 20


def encoded(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass")


class Raw:
    """A piece of text that goes into JSON verbatim: what `json.dumps` would not write."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __repr__(self) -> str:
        return self.text


def value(rng: Random) -> Any:
    """A hostile value of any type."""
    choice = rng.randrange(12)
    if choice < 4:
        return Raw(rng.choice(NUMBERS))
    if choice < 7:
        return rng.choice(WORDS)
    if choice == 7:
        return rng.choice((None, True, False, 0, 1, -1, 2**31, 2**53, 2**63 - 1, -(2**63), 2**64 - 1))
    if choice == 8:
        return rng.choice(
            ([], {}, [[]], [{}], {"": ""}, {"a": None}, [None], ["n1"], ["n1", "n1"], {"n1": 1}, [1, 2, 3])
        )
    if choice == 9:
        depth = rng.choice(DEPTHS)
        return Raw(rng.choice(("[" * depth + "]" * depth, '{"a":' * depth + "1" + "}" * depth, "[" * depth)))
    if choice == 10:
        return [rng.choice((0, "n1", None, [], {}, 1.5, "x" * 99))] * rng.choice((1, 2, 50, 1000, 20_000))
    return {f"k{number}": rng.choice((0, "", None)) for number in range(rng.choice((1, 20, 5000)))}


def dumped(data: Any) -> bytes:
    """JSON with each `Raw` verbatim."""
    raws: list[str] = []

    def default(raw: Any) -> str:
        assert isinstance(raw, Raw)
        raws.append(raw.text)
        return f"\x01raw{len(raws) - 1}\x01"

    text = json.dumps(data, default=default, separators=(",", ":"), ensure_ascii=bool(len(str(type(data))) % 2))
    return encoded(re.sub(r'"\\u0001raw([0-9]+)\\u0001"', lambda match: raws[int(match[1])], text))


def fields_of(data: Any, fields: list[tuple[Any, Any]]) -> list[tuple[Any, Any]]:
    """Every field of a JSON value, as its container and its key there."""
    for key, inner in data.items() if isinstance(data, dict) else enumerate(data):
        fields.append((data, key))
        if isinstance(inner, dict | list):
            fields_of(inner, fields)
    return fields


def field_changed(rng: Random, data: Any) -> Any:
    """The JSON value `data`, with one field changed in place."""
    fields = fields_of(data, []) if isinstance(data, dict | list) else []
    if not fields:
        return value(rng)
    container, key = rng.choice(fields)
    choice = rng.randrange(9)
    if choice == 0:
        del container[key]
    elif choice == 1:  # the value of another field
        other, other_key = rng.choice(fields)
        container[key] = json.loads(json.dumps(other[other_key]))
    elif choice == 2:  # another type of the same value
        old = container[key]
        changes: tuple[Callable[[], Any], ...] = (
            lambda: str(old),
            lambda: [old],
            lambda: {"value": old},
            lambda: float(old) if isinstance(old, int) else old,
            lambda: -old if isinstance(old, int | float) else None,
            lambda: old + 1 if isinstance(old, int | float) else list(old) if isinstance(old, str | dict) else old,
        )
        container[key] = rng.choice(changes)()
    elif choice == 3 and isinstance(container, dict):
        container[rng.choice([*WORDS, *container])] = container.pop(key)
    elif choice == 4 and isinstance(container, dict):
        container[rng.choice(WORDS)] = value(rng)
    elif choice == 5 and isinstance(container, list):
        container.extend([container[key]] * rng.choice((1, 2, 300)))
    else:
        container[key] = value(rng)
    return data


def by_fields(rng: Random, data: bytes, grammar: str) -> bytes:
    """One or more fields of a JSON document, or of one line of it, changed."""
    lines = data.splitlines(keepends=True) if grammar == "jsonl" else [data]
    number = rng.randrange(min(len(lines), rng.choice((1, 5, 100_000)))) if lines else 0
    try:
        document = json.loads(lines[number])
    except (ValueError, IndexError, RecursionError):
        return by_tokens(rng, data)
    for _ in range(rng.choice((1, 1, 1, 2, 4))):
        try:
            document = field_changed(rng, document)
        except (TypeError, ValueError, OverflowError):
            continue
        if not isinstance(document, dict | list):
            break
    lines[number] = dumped(document) + b"\n"
    return b"".join(lines)


def by_tokens(rng: Random, data: bytes) -> bytes:
    """Words and numbers replaced, removed, repeated, exchanged."""
    start = rng.randrange(max(1, len(data) - 2000)) if len(data) > 4000 else 0
    tokens = _TOKEN.findall(data[start : start + 4000])
    if not tokens:
        return encoded(rng.choice(WORDS))
    for _ in range(rng.choice((1, 1, 2, 5))):
        at, other = rng.randrange(len(tokens)), rng.randrange(len(tokens))
        choice = rng.randrange(6)
        if choice == 0:
            tokens[at] = b""
        elif choice == 1:
            tokens[at] *= rng.choice((2, 3, 200))
        elif choice == 2:
            tokens[at], tokens[other] = tokens[other], tokens[at]
        elif choice == 3:
            tokens[at] = tokens[other]
        elif tokens[at][:1].isdigit() or (choice == 4 and rng.randrange(2)):
            tokens[at] = encoded(rng.choice(NUMBERS))
        else:
            quote = b'"' if tokens[at][:1] == b'"' else b""
            tokens[at] = quote + encoded(rng.choice(WORDS)) + quote
    return data[:start] + b"".join(tokens) + data[start + 4000 :]


def by_bytes(rng: Random, data: bytes) -> bytes:
    """Bytes changed, cut out, put in, cut off."""
    out = bytearray(data)
    for _ in range(rng.choice((1, 1, 2, 8, 40))):
        at = rng.randrange(len(out) + 1)
        length = rng.choice((1, 1, 2, 4, 8, 60))
        choice = rng.randrange(7)
        if choice == 0 and at < len(out):
            out[at] ^= 1 << rng.randrange(8)
        elif choice == 1 and at < len(out):
            out[at] = rng.choice(b"\0\n\r\t \"'\\{}[],:=#\x1b\x7f\x80\xc0\xff0-")
        elif choice == 2:
            out[at:at] = rng.randbytes(length)
        elif choice == 3:
            del out[at : at + length]
        elif choice == 4:
            out[at:at] = out[at : at + length * 8]
        elif choice == 5 and rng.randrange(4) == 0:
            del out[at:]
        else:
            out[at : at + length] = rng.choice((b"\xff\xfe", b"\xef\xbb\xbf", b"\0" * length, b"\xed\xa0\x80", b"\r\n"))
    return bytes(out)


def by_lines(rng: Random, data: bytes) -> bytes:
    """Whole lines removed, repeated, exchanged."""
    lines = data.splitlines(keepends=True) or [b"\n"]
    at, other = rng.randrange(len(lines)), rng.randrange(len(lines))
    choice = rng.randrange(6)
    if choice == 0:
        del lines[at : at + rng.choice((1, 1, 5, 1000))]
    elif choice == 1:
        lines[at:at] = lines[other : other + rng.choice((1, 10))]
    elif choice == 2:
        lines[at], lines[other] = lines[other], lines[at]
    elif choice == 3:
        rng.shuffle(lines)
    elif choice == 4:
        lines[at] = rng.choice(
            (b"\n", b" \n", b"{}\n", b"[]\n", b"null\n", b"0\n", b'""\n', b"\0\n", b"[[[[\n", b"[a]\n", b"\r")
        )
    else:
        lines[at] *= rng.choice((2, 50))
    return b"".join(lines)


def by_size(rng: Random, data: bytes) -> bytes:
    """Nothing, or far more of it."""
    choice = rng.randrange(6)
    if choice < 3:
        return rng.choice((b"", b"\n", b"\0", b" ", b"{}", b"[]", b"null", b"\xff", b"{", b"[", b'"'))
    if choice == 3:
        return data * (LARGE_BYTES // (8 * max(1, len(data))) + 1)
    depth = rng.choice(DEPTHS)
    return rng.choice(
        (
            b"[" * depth,
            b'{"a":' * depth,
            b"[" * depth + b"]" * depth,
            b"a = " + b"[" * depth,
            b"[a" + b".a" * depth + b"]",
        )
    )


def mutated(rng: Random, data: bytes, grammar: str) -> bytes:
    """A variant of `data`."""
    choice = rng.randrange(20)
    if grammar in ("json", "jsonl") and choice < 11:
        with contextlib.suppress(RecursionError):  # an earlier mutation nested it too deeply
            return by_fields(rng, data, grammar)
    if choice < 13:
        return by_tokens(rng, data)
    if choice < 16:
        return by_bytes(rng, data)
    if choice < 19:
        return by_lines(rng, data)
    return by_size(rng, data)
