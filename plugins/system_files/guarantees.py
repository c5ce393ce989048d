"""Validates the `[guarantees]` table of a TOML system, and converts it for the system's profile.

A guarantee that the file does not declare is reported, but not enforced. A presumed guarantee (`no-crash`) is enforced
unless the file sets it to "reported". A file may declare a guarantee only if its other tables provide the data that
the checker needs.

With `[replication]`, two guarantees may be given as limits: `durability = 100` (writes) or `"5s"`, and
`unique-leader = "10s"`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from onethrone.checker import catalog
from onethrone.checker.interface import Guarantee, Need
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.model.schema import LIMITS
from onethrone.checker.model.units import SECONDS_MAX
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.system_files import patterns
from onethrone.plugins.system_files.tables import SystemFile, declared_s
from onethrone.systems import GuaranteeSpec

NOT_ENABLED = "the system file does not enable it under [guarantees]"
"""Why a guarantee is not enforced. The system itself may well provide it."""
UNENFORCED_ROUNDS = 3
"""The deadline of an unenforced guarantee, in multiples of `detect_s`. It sets the length of the recovery phases."""
_WORDS = {
    "unique-leader": ("always", "strict", "durable"),
    "no-crash": ("always", "reported"),
    "settings": ("always", "reported"),
}
"""The allowed values of the guarantees that accept more than "always"."""


def plugins_checking(file: SystemFile) -> set[str]:
    """Returns the plug-ins that have the file's guarantees, including those that it need not declare."""
    plugins = catalog.plugins_with(file.guarantees) | set(file.plugins)
    if file.replication is not None:
        plugins.add("failover_settings")
    return plugins


def _guarantees_of(file: SystemFile) -> Mapping[str, Guarantee]:
    return catalog.cluster_guarantees_of(AMONG_SERVERS, plugins_checking(file))


def specs_of(file: SystemFile) -> tuple[GuaranteeSpec, ...]:
    """Returns a `GuaranteeSpec` for each guarantee of an election among servers that can apply, declared or not."""
    return tuple(
        _spec(file, guarantee)
        for name, guarantee in _guarantees_of(file).items()
        if not guarantee.declared_with
        if file.replication is not None or name in file.guarantees or "replication" not in guarantee.needs
    )


def spec_of(file: SystemFile, guarantee: str, source: str = "") -> GuaranteeSpec:
    """Returns the `GuaranteeSpec` for one guarantee: whether the file has it enforced, and with which deadline.

    If the servers are polled, the deadline is extended by the delay of a poll. `source` tells the user where the
    deadline comes from.
    """
    return _spec(file, catalog.guarantees(plugins_checking(file))[guarantee], source)


def _spec(file: SystemFile, declared: Guarantee, source: str = "") -> GuaranteeSpec:
    guarantee, deadline_s = declared.name, UNENFORCED_ROUNDS * file.detect_s
    default = "always" if declared.presumed else "reported"
    if file.guarantees.get(guarantee, default) == "reported":
        why = NOT_ENABLED if _is_declarable(declared) else "a system file cannot provide the data needed to check it"
        return GuaranteeSpec(guarantee, "reported", deadline_s, why=why)
    if not declared.deadline:
        return GuaranteeSpec(guarantee)
    deadline_s = file.deadline_s(guarantee) or deadline_s
    formula = source or "declared in the system file"
    if file.poll.command and file.log_patterns.keys() - {"error", "alias"}:  # a log line can override one answer
        deadline_s, formula = deadline_s + 2 * file.poll.every_s, f"{formula}, plus two poll intervals"
    elif file.poll.command:
        deadline_s, formula = deadline_s + file.poll.every_s, f"{formula}, plus one poll interval"
    return GuaranteeSpec(guarantee, "within", deadline_s, formula)


def limits_of(file: SystemFile) -> dict[str, float]:
    """Returns the file's limits on lost writes and on two primaries, by their names in `Deadlines`."""
    if file.replication is None and not file.compose:
        return {}
    loss, overlap_s = file.guarantees.get("durability"), declared_s(file.guarantees.get("unique-leader"))
    count, window_s = (loss, None) if type(loss) is int else (None, declared_s(loss))
    limits = {"lost_writes": count, "lost_writes_s": window_s, "two_primaries_s": overlap_s}
    return {name: limit for name, limit in limits.items() if limit is not None and 0 <= limit <= SECONDS_MAX}


def problems(file: SystemFile) -> Iterator[Problem]:
    """Yields the mistakes in `[guarantees]`: unknown names, invalid values, and guarantees that cannot be checked."""
    declarable, limited = _declarable(file), {LIMITS[name] for name in limits_of(file)}
    for name, value in file.guarantees.items():
        words = _WORDS.get(name, ("always",))
        if (whole := catalog.declared_as(name)) != name:
            yield Problem(
                "guarantees",
                name,
                f"is part of the guarantee {whole}; remove this key, and list any exceptions in known_limits",
            )
        elif name in _guarantees_of(file) and name not in declarable:
            yield Problem(
                "guarantees", name, "needs a Python plug-in, because patterns cannot provide the data to check it"
            )
        elif name not in declarable:
            yield Problem("guarantees", name, f"unknown guarantee{toml.did_you_mean(name, declarable)}")
        elif declarable[name].deadline and not 0 < (file.deadline_s(name) or 0) <= 86_400:
            yield Problem("guarantees", name, f'must be a deadline such as "10s", not {value!r}')
        elif not (declarable[name].deadline or name in limited or value in words):
            limit = ' (or, with [replication], a limit such as "5s")' if name in LIMITS.values() else ""
            yield Problem("guarantees", name, f"must be {' or '.join(map(json.dumps, words))}{limit}, not {value!r}")
    for name, guarantee in declarable.items():
        if name in file.guarantees:
            yield from (Problem("guarantees", name, why) for why in _unmet_needs(file, guarantee))


def missing_requirements(file: SystemFile) -> dict[str, str | None]:
    """Maps each guarantee that a file can opt into to something that this file lacks to check it, or to None."""
    missing: dict[str, str | None] = {}
    for name, guarantee in _declarable(file).items():
        if not guarantee.presumed:
            unmet = _unmet_needs(file, guarantee)
            missing[name] = unmet[-1] if unmet else None
    return missing


def _declarable(file: SystemFile) -> dict[str, Guarantee]:
    """Returns the guarantees that a system file can declare, by name."""
    return {name: guarantee for name, guarantee in _guarantees_of(file).items() if _is_declarable(guarantee)}


def _is_declarable(guarantee: Guarantee) -> bool:
    """Returns True if a guarantee needs no server internals, and is not declared as part of another one."""
    return "internals" not in guarantee.needs and not guarantee.declared_with


def _unmet_needs(file: SystemFile, guarantee: Guarantee) -> list[str]:
    """Returns a message for each pattern or table that the file must add before `guarantee` can be checked."""
    has_epochs = any(patterns.captures(source, "epoch") for source in file.sources("leads", "no_leader", "epoch"))
    has_votes = bool(file.sources("votes"))
    requirements: dict[Need, tuple[bool, str]] = {
        "epochs": (
            has_epochs or file.replication is not None,  # writes prove two primaries
            "needs a named group `epoch` in [patterns] leads, to capture the leader's epoch",
        ),
        "restarts": (has_epochs, "needs a named group `epoch` in [patterns], to capture each server's current epoch"),
        "votes": (has_votes, "needs a `votes` pattern in [patterns], to capture each server's votes"),
        "disk": (
            bool((file.stored.epoch and has_epochs) or (file.stored.votes and has_votes)),
            "needs both [stored] and [patterns] to capture epochs, or both to capture votes",
        ),
        "clients": (file.clients is not None, "needs a [clients] table, to write and read values"),
        "appends": (
            file.clients is None or bool(file.clients.command or file.clients.append),
            "needs an `append` command in [clients], to add a value to a list",
        ),
        "replication": (
            file.replication is not None or bool(file.compose),
            "needs a [replication] table, which says what the settings promise",
        ),
        "step-downs": (
            bool(file.sources("no_leader", "steps_down")),
            "needs a `steps_down` or `no_leader` pattern, to detect when a leader steps down",
        ),
    }
    needs = set(guarantee.needs)
    if file.compose and not file.sources("leads"):
        # The Compose file runs a built-in system, which has its own log reader and clients.
        needs -= {"epochs", "step-downs", "clients"}
    return [why for need, (is_met, why) in requirements.items() if need in needs and not is_met]
