"""The settings `flags` and `config`, with which users add their own options to a built-in system.

The rule.  An option that could make a verdict false is refused before the run: a timeout from which a bound follows,
an address that clients and faults rely on, the format of the log.  The error says which setting to use instead.

>>> reserved = {"election-timeout": use("election_ms"), "log*": LOG_IS_PARSED}
>>> flag_problems("--snapshot-count 10 -election-timeout=500", reserved)
['flags: election-timeout: use the setting election_ms instead']
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

Reserved = Mapping[str, str]
"""Why users may not set an option, by its name.  In a name, `*` matches anything."""

SET_BY_RUN = "Onethrone sets this option itself; remove it"
LOG_IS_PARSED = "it could change the log, which Onethrone has to parse; remove it"
NOT_IN_DEADLINES = "the deadlines do not account for this option; remove it"
PLAIN_CLIENTS = "Onethrone's clients do not use TLS or your credentials; remove it"


def use(setting: str) -> str:
    """The reason for an option that has a setting of its own."""
    return f"use the setting {setting} instead"


def option_problems(setting: str, names: Iterable[str], reserved: Reserved) -> list[str]:
    """One sentence for each option in this setting that is reserved."""
    reasons = ((name, [why for glob, why in reserved.items() if fnmatchcase(name, glob)]) for name in names)
    return list(dict.fromkeys(f"{setting}: {name}: {matches[0]}" for name, matches in reasons if matches))


def flag_problems(flags: str, reserved: Reserved) -> list[str]:
    """What is wrong with the setting `flags`, whose words are quoted as in a shell.  Names have no leading dashes."""
    try:
        words = shlex.split(flags)
    except ValueError:
        return ["flags: has an unclosed quotation mark, or ends with a backslash"]
    if "\0" in flags:
        return ["flags: cannot contain a null character"]
    names = (word.lstrip("-").partition("=")[0] for word in words if word.startswith("-"))
    return option_problems("flags", names, reserved)


def recorded(settings: object) -> dict[str, str]:
    """The extra options that are set, for `Profile.settings`."""
    return {name: text for name in ("flags", "config") if (text := getattr(settings, name, ""))}
