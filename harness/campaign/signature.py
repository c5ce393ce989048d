"""When two failures are the same one: by the code of the first violation, the system, and the planted bug.

What a planted bug broke is never taken for a failure of the correct server, and what a plan expects never hides the
same failure in a setting that does not expect it.

Versions before 0.3 had no codes.  They grouped failures by the shape of the message, and their groups stay as they are.
"""

from __future__ import annotations

import msgspec

from onethrone.checker.catalog import legacy_name


class Signature(msgspec.Struct, frozen=True, omit_defaults=True):
    """What all failures of a group have in common."""

    promise: str
    code: str = ""
    """A key of `checker.catalog.CODES`."""
    system: str = ""
    bug: str = ""
    """The planted one; empty is the correct server."""
    expected: bool = False
    """Whether the run's setting expects a violation."""
    shape: str = ""
    """In journals of versions before 0.3, it stands in place of the code."""

    @property
    def name(self) -> str:
        """For people: "durability (lost-write)"."""
        return f"{self.promise} ({self.code})" if self.code else self.promise

    @property
    def key(self) -> str:
        """The name of the group in a journal."""
        parts = (legacy_name(self.promise), self.code or self.shape, self.system, self.bug)
        return "|".join([*parts, "expected"] if self.expected else parts)
