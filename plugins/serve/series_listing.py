"""What a list of results, such as the table of `onethrone serve`, shows for a series of runs.

A plug-in whose command saves a series offers a `SeriesListing` to `serve`, under the name of the series' kind.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from onethrone.checker.model.results import Valid


class SeriesHeadline(NamedTuple):
    """The result of a series so far.

    Attributes:
        sentence: The result in one sentence.
        system: The systems that were tested.
        valid: The verdict that the command's exit code stands for, or None if the series has not finished.
        has_warnings: Whether a run had a warning.
    """

    sentence: str
    system: str
    valid: Valid | None = None
    has_warnings: bool = False


class SeriesListing(NamedTuple):
    """Recognizes the folders of one kind of series.

    Attributes:
        file: The name of the JSON file that marks such a folder.
        read: Decodes that file, which anybody may have written. Raises one of `checker.history.JSON_ERRORS`.
    """

    file: str
    read: Callable[[bytes], SeriesHeadline]
