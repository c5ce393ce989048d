"""Tables as plain text, for a terminal or a pipe."""

from __future__ import annotations

import io
from collections.abc import Container, Sequence

from onethrone.harness.util.terminal.printing import printable

_WIDTH = 1 << 20
"""Wider than any table, so that no cell is wrapped or truncated."""


def aligned(rows: Sequence[Sequence[str]], *, right: Container[int] = ()) -> list[str]:
    """Formats rows as lines with aligned columns. `right` has the indexes of the right-aligned columns.

    >>> aligned([("fault", "rounds", ""), ("one-way", "3", "[slow]")], right=[1])
    ['fault    rounds', 'one-way       3  [slow]']
    """
    # Importing rich takes a tenth of a second.
    from rich.console import Console
    from rich.table import Column, Table
    from rich.text import Text

    columns = (Column(justify="right" if index in right else "left") for index in range(len(rows[0])))
    table = Table.grid(*columns, padding=(0, 2))
    for row in rows:
        table.add_row(*(Text(printable(cell)) for cell in row))
    text = io.StringIO()
    Console(file=text, width=_WIDTH, height=len(rows), color_system=None, force_jupyter=False).print(table)
    return [line.rstrip() for line in text.getvalue().splitlines()]
