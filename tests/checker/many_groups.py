"""Histories in which each host belongs to many consensus groups."""

from __future__ import annotations

import copy
from typing import Any

from tests.checker.history_builder import HistoryBuilder


def with_groups(groups: dict[str, list[str]], builder: HistoryBuilder, declared: Any = None) -> HistoryBuilder:
    """The same run, in which each group does what the builder's single group does."""
    builder.entries[0][2].value["groups"] = groups if declared is None else declared
    entries = []
    for at, number, op in builder.entries:
        of = groups if op.f in ("state", "stored") else (None,)
        for group in of:
            duplicate = copy.copy(op)
            if group is not None:
                duplicate.value = {**op.value, "group": group}
            entries.append((at, number, duplicate))
    builder.entries = entries
    return builder


HOSTS = ["n1", "n2", "n3"]
