"""Gives each finding a level, as a linter does (docs/warnings.md).

A *finding* is anything harmful that a check observed. Its level says what the finding means for the run:

    failure     an enforced guarantee was violated, and the run fails
    warning     the system never ruled this harm out, and the run passes with warnings
    accepted    a warning that the user accepts (`--accept`); it is shown, but the run is a plain pass
    statistic   documented behavior that costs nothing
    unproven    it would be a warning, but the history does not prove it

The level depends on the finding's code, and on whether the system *ruled it out*. It did so if the guarantee is
enforced, and nothing tolerates this case: a known limit, a limit such as `lost_writes`, a pause that no lease can
survive, or a setting that we only inferred.

>>> level_of("lost-write", is_ruled_out=True), level_of("lost-write", is_ruled_out=False)
('failure', 'warning')
>>> level_of("lost-write", is_ruled_out=False, policy=WarningPolicy(fail_on=("lost-write",)))
'failure'
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Literal, NamedTuple, get_args

import msgspec

from onethrone import _old_names

Level = Literal["failure", "warning", "accepted", "statistic", "unproven"]

ALL: Final = "all"
"""Stands for every code in a `WarningPolicy`."""


class Levels(NamedTuple):
    """The levels of one code: if the system ruled such a finding out, and if it did not."""

    if_ruled_out: Level
    otherwise: Level


VIOLATION: Final = Levels("failure", "warning")
"""The levels of every code that `LEVELS` does not list, including those of custom guarantees."""
ALWAYS_WARNING: Final = Levels("warning", "warning")
HARMLESS_UNLESS_RULED_OUT: Final = Levels("failure", "statistic")

LEVELS: Final[Mapping[str, Levels]] = {
    # No system guarantees that these never happen, but an operator wants to know about them.
    "application-refused-write-applied": ALWAYS_WARNING,
    "application-restarted": ALWAYS_WARNING,
    "did-not-rejoin": ALWAYS_WARNING,
    "failover-undone": ALWAYS_WARNING,
    "probe-kill": ALWAYS_WARNING,
    "restart-loop": ALWAYS_WARNING,
    "service-stayed-down": ALWAYS_WARNING,
    "service-unhealthy": ALWAYS_WARNING,
    "slow-reconnect": ALWAYS_WARNING,
    "unprovoked-failover": ALWAYS_WARNING,
    "writes-rejected": ALWAYS_WARNING,
    # A lock rules this out, even in a system that tolerates an old primary and so does not enforce `unique-leader`.
    "two-promotions": Levels("failure", "failure"),
    # A system without the `evidence` guarantee simply does not report the votes behind its elections.
    "no-evidence": HARMLESS_UNLESS_RULED_OUT,
    "no-quorum": HARMLESS_UNLESS_RULED_OUT,
    # Most systems serve reads from their followers, and never promised that these are up to date.
    "stale-read": HARMLESS_UNLESS_RULED_OUT,
    # Many leaders are meant to keep working without their lock service. The harm, if any, is an `overlap`.
    "worked-after-expiry": HARMLESS_UNLESS_RULED_OUT,
}
"""The codes whose levels differ from `VIOLATION`."""


class WarningPolicy(msgspec.Struct, frozen=True, omit_defaults=True):
    """The warnings that the user turned into failures or accepted. Each field lists codes, or `ALL`.

    A code that is named takes precedence over `ALL`, so `fail_on=("all",), accept=("lost-write",)` fails on every
    warning except lost writes. A code with a cause takes precedence over the plain code:

    >>> policy = WarningPolicy(fail_on=("lost-write",), accept=("lost-write:cluster",))
    >>> [policy.level_of_warning("lost-write", causes) for causes in (["cluster"], ["cluster", "unknown"])]
    ['accepted', 'failure']
    """

    fail_on: tuple[str, ...] = ()
    accept: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Replaces the codes of earlier releases, which saved runs and scripts may still have."""
        for field in self.__struct_fields__:
            names = (new for name in getattr(self, field) for new in _old_names.CODES.get(name, (name,)))
            msgspec.structs.force_setattr(self, field, tuple(dict.fromkeys(names)))

    def level_of_warning(self, code: str, causes: Iterable[str] = ()) -> Level:
        """Returns "failure", "warning" or "accepted" for a warning. Of several `causes`, the strictest one decides."""
        names = _old_names.CODES.get(code) or [f"{code}:{cause}" for cause in causes] or [code]
        return min(map(self._level_of_name, names), key=get_args(Level).index)

    def _level_of_name(self, full_name: str) -> Level:
        """Returns the level of a code, which may be followed by a colon and a cause."""
        for name in (full_name, full_name.partition(":")[0], ALL):
            if name in self.fail_on:
                return "failure"
            if name in self.accept:
                return "accepted"
        return "warning"

    def options_replacing(self, saved: WarningPolicy) -> list[str]:
        """Returns the command-line options that replace a run's `saved` policy with this one.

        >>> WarningPolicy(fail_on=("all",)).options_replacing(WarningPolicy(accept=("crash",)))
        ['--fail-on', 'all', '--accept', 'none']
        """
        options: list[str] = []
        if self == saved:
            return options
        if self.fail_on or saved.fail_on:
            options += ["--fail-on", ",".join(self.fail_on) or "none"]
        if self.accept or saved.accept:
            options += ["--accept", ",".join(self.accept) or "none"]
        return options


NO_POLICY: Final = WarningPolicy()


def level_of(code: str, is_ruled_out: bool, policy: WarningPolicy = NO_POLICY, causes: Iterable[str] = ()) -> Level:
    """Returns the level of a proven finding with this code, after the user's `policy` is applied.

    `is_ruled_out` says whether an enforced guarantee forbids the finding.
    """
    levels = LEVELS.get(code, VIOLATION)
    level = levels.if_ruled_out if is_ruled_out else levels.otherwise
    return policy.level_of_warning(code, causes) if level == "warning" else level


def saved_violation_fails(code: str, *, is_enforced: bool, is_promoted: bool) -> bool:
    """Returns True if a finding that `results.json` lists under `violations` fails its run.

    Releases before 0.6 also listed the harmless findings of guarantees that were not enforced there.
    """
    return is_enforced or is_promoted or level_of(code, is_ruled_out=False) == "failure"


def can_be_warning(code: str) -> bool:
    """Returns True if a finding with this code is a warning in some runs, so that a policy may name it."""
    return "warning" in LEVELS.get(code, VIOLATION)
