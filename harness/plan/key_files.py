"""The files that the plug-ins' plan keys name, which a run resolves, copies and seals (`Planning.key_files`)."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from onethrone.declarations.planning import Planning
from onethrone.extension import ExtensionPoint, Parts
from onethrone.harness import Text
from onethrone.harness.plan import keys
from onethrone.harness.util.formats.toml import Document, Problem


class KeyFiles:
    """Handles the files under a plug-in's plan keys. Override what you need.

    The first two methods see a plan before it is trusted or decoded. So its values may have any type, and nothing may
    be executed. The others get the `parts` of a plan, and return them with the plug-in's part replaced.
    """

    def refuse_as_plan(self, document: Document, path: Path) -> None:
        """Raises UsageError if a plan with unknown keys is really one of the plug-in's files."""

    def named_files(self, key: str, value: str, folder: Path) -> dict[Path, str]:
        """Maps each file that an unsafe value names to its heading in the listing, which may be empty.

        The plan's seal covers those that are in its `folder`.
        """
        return {}

    def with_paths(self, parts: Parts, folder: Path) -> Parts:
        """Resolves relative paths against the plan's folder. The plan may be untrusted, so read no file."""
        return parts

    def loaded(self, parts: Parts, folder: Path, problems: list[Problem]) -> Parts:
        """Reads the files that a trusted plan in `folder` includes, and appends its mistakes to `problems`."""
        return parts

    def with_copies(self, parts: Parts, folder: Path) -> Parts:
        """Copies the files without secrets into `folder`, and names them by relative paths. Raises OSError."""
        return parts

    def rerun_notices(self, parts: Parts) -> tuple[list[Text], list[str]]:
        """Returns notices about the saved copies that a rerun uses, and the paths that it uses for lack of a copy."""
        return [], []


_PLANNING: ExtensionPoint[Planning[object, object, KeyFiles, object, object]] = ExtensionPoint("planning")


def of_keys(names: Iterable[str]) -> list[KeyFiles]:
    """Returns the handlers of the plug-ins that own any of these top-level keys."""
    return [planning.key_files() for planning in _PLANNING.of(keys.owners(names)) if planning.key_files]


def of_parts(parts: Parts) -> list[KeyFiles]:
    """Returns the handlers of the plug-ins whose keys are set."""
    return of_keys(keys.values_in(parts))


def with_paths(parts: Parts, folder: Path) -> Parts:
    """Applies each `KeyFiles.with_paths`."""
    for handler in of_parts(parts):
        parts = handler.with_paths(parts, folder)
    return parts


def loaded(parts: Parts, folder: Path, problems: list[Problem]) -> Parts:
    """Applies each `KeyFiles.loaded`."""
    for handler in of_parts(parts):
        parts = handler.loaded(parts, folder, problems)
    return parts


def with_copies(parts: Parts, folder: Path) -> Parts:
    """Applies each `KeyFiles.with_copies`."""
    for handler in of_parts(parts):
        parts = handler.with_copies(parts, folder)
    return parts
