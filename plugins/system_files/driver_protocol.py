"""Interprets the answers of a driver or a client program, which prints one line for each request.

>>> parse_answer("read_all", 0, "ok 1 2 2")
[1, 2, 2]

Only an answer in exactly the expected form counts as a result. Anything else has an unknown outcome, because a misread
answer could fail a correct system.
"""

from __future__ import annotations

import re

from onethrone.systems import OperationFailed, OutcomeUnknown

NUMBER = re.compile(r"[0-9]{1,18}")


def parse_answer(operation: str, value: int, answer: str) -> list[int]:
    """Returns the numbers after `ok` in the answer to a request such as `write VALUE`.

    Raises `OperationFailed` for `fail`, and `OutcomeUnknown` for `info` or an unexpected answer.
    """
    outcome, *words = answer.split() or [""]
    if outcome in ("fail", "info"):
        reason = excerpt(" ".join(words)) or "no reason given"
        raise OperationFailed(reason) if outcome == "fail" else OutcomeUnknown(reason)
    if operation in ("read_all", "append"):
        fits = all(map(NUMBER.fullmatch, words))
        expected = "`ok` followed by the values"
    else:
        fits = words in ([], [str(value)])
        expected = "`ok`" if operation == "write" else f"`ok {value}`, `ok`"
    if outcome != "ok" or not fits:
        raise OutcomeUnknown(
            f"the client answered `{operation}` with {excerpt(answer)!r}; expected {expected}, `fail REASON` or "
            "`info REASON`"
        )
    return [int(word) for word in words]


def excerpt(text: str, length: int = 200) -> str:
    """Returns at most `length` characters of a text from a host, on one line and without control characters."""
    line = " ".join(text[: 4 * length].split())[:length]
    return "".join(character if character.isprintable() else "?" for character in line)
