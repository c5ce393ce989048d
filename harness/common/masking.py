"""Replaces secrets by their names, in text that is about to be shown or saved.

>>> Mask({"PASSWORD": "a/b&c-d"}).text("dial tcp://me:a%2Fb%26c-d@db: wrong password a/b&c-d")
'dial tcp://me:${PASSWORD}@db: wrong password ${PASSWORD}'
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import quote


class Mask:
    def __init__(self, values: Mapping[str, str]) -> None:
        self._names = {
            form: name for name, value in values.items() for form in (value, quote(value, safe="")) if len(form) > 3
        }
        self._pattern = re.compile("|".join(map(re.escape, sorted(self._names, key=len, reverse=True))) or "(?!)")

    def text(self, text: str) -> str:
        return self._pattern.sub(lambda found: f"${{{self._names[found[0]]}}}", text)
