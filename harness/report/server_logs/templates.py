"""Reduces a log message to its *template*, which is the same for all lines from one logging statement.

>>> template("+sdown master main 10.0.0.1 6379")
'+sdown master main'
>>> template("lost peers [8e9e05c5, db-east] after 1.5s", names={"db-east"})
'lost peers after'

A template is the message's first words, without host names and without anything that has a digit in it.

This is cruder than a miner such as Drain, on purpose. Drain merges lines that differ in a few words, such as `+sdown`
and `-sdown`, or "became leader" and "became follower". Its templates also depend on the order of the lines, so those of
two runs cannot be compared.
"""

from __future__ import annotations

import re
from collections.abc import Container

WORDS_MAX = 24
LENGTH_MAX = 500
"""Maximum number of characters of a message that are used."""

_TOKEN = re.compile(r"[+-]?\w+(?:[./-]\w+)*")
_VARIABLE = re.compile(r"\d|^[a-fA-F]{7,}$")
_CALENDAR = re.compile(r"Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec")


def template(message: str, names: Container[str] = ()) -> str:
    """Returns the constant words of a message that has no timestamp or level. `names` are the names of hosts."""
    tokens = _TOKEN.findall(message, 0, LENGTH_MAX)
    if len(message) > LENGTH_MAX:
        del tokens[-1:]  # It may be cut in two.
    words = [word for word in tokens if not (_VARIABLE.search(word) or _CALENDAR.fullmatch(word) or word in names)]
    return " ".join(words[:WORDS_MAX])
