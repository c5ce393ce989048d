"""Builds and reads the `run` op, which begins every history and holds what checkers and readers need to know first.

Its value is built from the system's profile, both for runs on hosts and for simulated runs.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from onethrone._migrations import histories
from onethrone.checker import catalog
from onethrone.checker.history import HistoryError, read
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.replication import Replication
from onethrone.checker.model.schema import LIMITS, RecordedReplication, RunOp
from onethrone.checker.text.vocabulary import ZAB, Vocabulary
from onethrone.extension import ExtensionPoint
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.interface import ClientSpec, Ensemble, GuaranteeSpec, Profile, System

SCHEMA = 1


def client_guarantees() -> list[str]:
    """Returns the names of the guarantees that are checked against the clients' reads and writes."""
    return [name for name, guarantee in catalog.guarantees(plugins=()).items() if "clients" in guarantee.needs]


def guarantees_with_deadline() -> dict[str, str]:
    """Maps each guarantee for which a system must declare a deadline to that deadline's key in the `run` op."""
    return {
        name: guarantee.deadline.key for name, guarantee in catalog.guarantees(plugins=()).items() if guarantee.deadline
    }


def run_value(
    name: str,
    seed: int,
    system: System,
    ensemble: Ensemble,
    deadlines: Mapping[str, float] | None = None,
    *,
    simulated: bool = False,
    profile: Profile | None = None,
    enforced: Iterable[str] = (),
) -> dict[str, Any]:
    """Builds the value of the `run` op.

    Args:
        deadlines: Deadlines in seconds, by key, that override the system's own. A failover deadline is enforced even
            if the system declares none.
        profile: A profile to use instead of the system's own.
        enforced: Guarantees to enforce even if the system does not.

    Raises:
        UsageError: A plug-in does not declare a required deadline, or defines terms that a report cannot use.
    """
    profile = profile or system.profile()
    overrides = {**profile.limits, **(deadlines or {})}
    timed_specs = _specs_by_deadline(profile)
    reported = _unenforced_guarantees(profile, overrides, enforced)
    enforced_opt_ins = [
        spec.guarantee
        for spec in profile.guarantees
        if catalog.is_opt_in(spec.guarantee) and spec.guarantee not in reported
    ]
    # These keys are part of the history format, so some keep older words: "bounds" are deadlines, "unjudged" lists the
    # guarantees that are not enforced, and "claimed" lists the opt-in guarantees that are.
    return {
        "schema": SCHEMA,
        "name": name,
        "seed": seed,
        "system": profile.name,
        **({"simulated": True} if simulated else {}),
        "bug": ensemble.bug or None,
        "ensemble": {host: _server_entry(host, ensemble, profile) for host in ensemble.nodes},
        "quorum": _quorum(ensemble),
        **({"groups": {}} if profile.features.many_leaders else {}),
        "settings": dict(profile.settings),
        "bounds": _deadlines_s(profile, timed_specs, overrides),
        **({} if simulated else {"lookup_times": msgspec.to_builtins(profile.timing.lookups)}),
        **_reporting_fields(profile),
        **_client_fields(profile, simulated=simulated),
        **_feature_fields(profile),
        **({"replication": _recorded_replication(profile.replication)} if profile.replication else {}),
        "unjudged": [guarantee for guarantee in reported if not catalog.is_opt_in(guarantee)],
        **({"claimed": enforced_opt_ins} if enforced_opt_ins else {}),
        "known_limits": msgspec.to_builtins(list(profile.known_limits)),
        "why": {spec.guarantee: spec.formula for deadline, spec in timed_specs.items() if deadline not in overrides}
        | reported,
    }


def _unenforced_guarantees(profile: Profile, overrides: Mapping[str, float], enforced: Iterable[str]) -> dict[str, str]:
    """Maps each guarantee that is only reported to the reason. Setting its deadline or limit enforces a guarantee."""
    required = {guarantee for name, guarantee in LIMITS.items() if name in overrides and profile.replication}
    required.update(enforced)
    if "convergence_s" in overrides:
        required.add("convergence")
    reported = {
        spec.guarantee: spec.why
        for spec in profile.guarantees
        if spec.kind == "reported" and spec.guarantee not in required
    }
    if profile.clients is None:
        for guarantee in client_guarantees():
            reported.setdefault(guarantee, f"Onethrone has no read/write client for {profile.name}")
    reported |= {
        name: reported[whole]
        for name in catalog.guarantees(plugins=())
        if (whole := catalog.declared_as(name)) in reported
    }
    return reported


def _deadlines_s(
    profile: Profile, timed_specs: Mapping[str, GuaranteeSpec], overrides: Mapping[str, float]
) -> dict[str, float]:
    deadlines_s = {key: spec.deadline_s for key, spec in timed_specs.items()}
    deadlines_s |= {"boot_s": profile.timing.boot_deadline_s, "detection_s": profile.timing.silence_s}
    if profile.timing.availability_s > deadlines_s["convergence_s"] and "convergence_s" not in overrides:
        deadlines_s["availability_s"] = profile.timing.availability_s
    return {**deadlines_s, **overrides}


def _reporting_fields(profile: Profile) -> dict[str, object]:
    """Returns the fields that say how far the servers' reports can be trusted, and which terms they use."""
    fields: dict[str, object] = {"complete_reports": profile.complete_reports}
    if profile.binding_reports != profile.complete_reports:
        fields["binding_reports"] = profile.binding_reports
    fields |= _those_set(
        reports_from=profile.reports_from, assumptions=list(profile.assumptions), inferred=dict(profile.inferred)
    )
    if profile.words != ZAB:
        fields["vocabulary"] = _vocabulary(profile)
    return fields


def _client_fields(profile: Profile, *, simulated: bool) -> dict[str, object]:
    """Returns the fields that say what clients can expect to read, and from which servers."""
    if (clients := profile.clients) is None:
        return _those_set(without_data=list(profile.roles.witnesses))
    return _those_set(
        read_mode=None if simulated else clients.read_mode,
        leader_reads=bool(clients.leader_reads),
        without_data=[*profile.roles.witnesses, *clients.without],
        dirty_reads=not clients.committed_reads,
    )


def _feature_fields(profile: Profile) -> dict[str, object]:
    features = profile.features
    fields = _those_set(must_recover=features.must_recover)
    if features.strict_epochs != profile.words.zab:  # without this field, only ZAB has strict epochs
        fields["strict_epochs"] = features.strict_epochs
    return fields | _those_set(
        durable_epochs=features.durable_epochs,
        survives_power_cut=features.survives_power_cut,
        automatic_handover=features.automatic_handover,
        forgets_names=features.forgets_names,
    )


def _those_set(**fields: object) -> dict[str, object]:
    """Drops the fields that are false or empty, which is what readers assume for a missing field."""
    return {key: value for key, value in fields.items() if value}


def with_plugins(value: dict[str, Any], plugins: Iterable[str], clients: ClientSpec | None = None) -> dict[str, Any]:
    """Completes the value of a `run` op with those of the run's plug-ins that are needed to check and show it.

    Raises PluginError if one is missing.
    """
    # A system that was written for release 0.6 has no `Profile.plugins`. The checker would add this plug-in anyway,
    # and then enforce the guarantees whose "not enforced" marks are dropped below.
    if clients and clients.routed:
        plugins = [*plugins, histories.PLUGIN_OF_ROUTED_CLIENT]
    points = [ExtensionPoint[object](field) for field in ("history", "checks", "fault_types", "report")]
    needed = {name for name in plugins if any(point.of([name]) for point in points)}
    value = _without_unused_guarantees(value, needed)
    return value | {"plugins": sorted(needed)} if needed else value


def _without_unused_guarantees(value: dict[str, Any], plugins: Iterable[str]) -> dict[str, Any]:
    """A system may list every installed guarantee that it does not enforce. Unused plug-ins must leave no trace."""
    value, used = dict(value), catalog.guarantees(plugins)

    def is_kept(name: str) -> bool:
        return name in used or not catalog.find(name)

    if "unjudged" in value:
        value["unjudged"] = list(filter(is_kept, value["unjudged"]))
    if "why" in value:
        value["why"] = {name: why for name, why in value["why"].items() if is_kept(name)}
    return value


def _specs_by_deadline(profile: Profile) -> dict[str, GuaranteeSpec]:
    """Maps each required deadline's key to the GuaranteeSpec that declares it. Raises UsageError if one is missing."""
    keys = guarantees_with_deadline()
    timed_specs = {
        keys[spec.guarantee]: spec for spec in profile.guarantees if spec.guarantee in keys and spec.deadline_s
    }
    for guarantee, deadline in keys.items():
        if deadline not in timed_specs:
            raise UsageError(
                f"{profile.name} declares no deadline for {guarantee}",
                remedy=(
                    "A plug-in must declare this deadline in a GuaranteeSpec, even if the guarantee is not enforced."
                ),
            )
    return timed_specs


def _recorded_replication(replication: Replication) -> dict[str, Any]:
    """Returns the replication settings under the keys that the history uses."""
    fields: dict[str, Any] = msgspec.to_builtins(RecordedReplication(**msgspec.structs.asdict(replication)))
    if key := histories.MARKER_KEYS.get(replication.marker_type):
        del fields["marker_type"]
        fields[key] = fields.pop("marker_name", "")
    return fields


def _server_entry(host: str, ensemble: Ensemble, profile: Profile) -> dict[str, Any]:
    """Returns a host's entry in the `ensemble` field of the `run` op: its server ID, role and address."""
    node = ensemble.nodes[host]
    system = {"system": profile.systems[host]} if host in profile.systems else {}
    name = {"name": node.name} if node.name and node.address else {}
    delay = {"delay_s": profile.roles.delays_s[host]} if host in profile.roles.delays_s else {}
    role = _role(host, ensemble, profile)
    return {"sid": node.sid, **role, "address": node.address or None, **name, **system, **delay}


def _role(host: str, ensemble: Ensemble, profile: Profile) -> dict[str, Any]:
    """Returns the fields of a host's `ensemble` entry that give its role."""
    if host in profile.host_roles:
        return {"role": profile.host_roles[host]}
    if host in ensemble.spares:
        return {"role": "spare"}
    is_learner = host in ensemble.observers or host in profile.roles.learners
    return {"role": "observer" if is_learner else "participant"}


def _vocabulary(profile: Profile) -> dict[str, str]:
    """Returns the system's own terms as a dict. Raises UsageError if they cannot be used in a report."""
    words = msgspec.structs.asdict(profile.words)
    try:
        msgspec.convert(words, Vocabulary)
    except msgspec.ValidationError:
        raise UsageError(
            f"{profile.name} defines terms that cannot be used in a report: {', '.join(map(repr, words.values()))}",
            remedy="Each entry of `words` in its Profile must be a few plain words, without punctuation.",
        ) from None
    return words


class SystemUnderTest(NamedTuple):
    """The program that a run tested: the system's name, and the name of its planted bug ("" if none)."""

    system: str
    bug: str


def system_under_test(folder: Path) -> SystemUnderTest | None:
    """Returns the system and planted bug that a run tested, or None if its history is missing or does not say."""
    fields = fields_of(folder)
    return SystemUnderTest(str(fields["system"]), str(fields.get("bug") or "")) if fields.get("system") else None


def run_of(path: Path) -> RunOp | None:
    """Returns the parsed `run` op of a history file or run folder, or None if it cannot be read."""
    try:
        return parse_run(fields_of(path))
    except msgspec.ValidationError:
        return None


def fields_of(path: Path) -> dict[str, Any]:
    """Returns the unvalidated value of the `run` op of a history file or run folder, or {} if there is none."""
    try:
        first = next(iter(read(path)), None)
    except HistoryError:
        return {}
    return first.value if first is not None and first.f == "run" and isinstance(first.value, dict) else {}


def require_known_faults(folder: Path) -> None:
    """Raises UsageError if a run's history does not have its faults. For commands that need the exact faults."""
    if (run := run_of(folder)) and not run.faults_known:
        raise UsageError(
            "this folder was imported from logs, so its faults are only a guess",
            where=str(folder),
            remedy=Message(
                "Run the guessed schedule with `onethrone run ",
                Option("schedule"),
                f" {folder}`, then use the folder of that run.",
            ),
        )


def custom_guarantees(path: Path) -> dict[str, str]:
    """Maps the name of each custom guarantee in a history to the reference to its code, without loading the code."""
    guarantees = fields_of(path).get("promises")
    return {name: str(reference) for name, reference in guarantees.items()} if isinstance(guarantees, dict) else {}


def _quorum(ensemble: Ensemble) -> dict[str, Any]:
    """Returns the `quorum` field of the `run` op: a simple majority, or hierarchical groups and weights."""
    if not ensemble.groups:
        return {"kind": "majority"}
    return {
        "kind": "hierarchical",
        "groups": {str(number): ensemble.sids(group) for number, group in enumerate(ensemble.groups, 1)},
        "weights": {str(ensemble.nodes[host].sid): weight for host, weight in ensemble.weights.items()},
    }
