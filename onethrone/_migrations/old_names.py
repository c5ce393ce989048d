"""The keys and values that earlier releases saved under other names. Release 0.6 replaced most of them.

This module is only data, which `renaming` applies.

The tables of keys map the whole old path of a key to its whole new path:

    "nemesis.kinds": "nemesis.faults"            a key gets a new name
    "bounds": "deadlines"                        a table gets a new name, and keeps its keys
    "bounds.lost_writes": "limits.lost_writes"   a key moves to another table
    "faults.kind": "faults.type"                 arrays are not written: this means every table in [[faults]]
    "results.*.judged": "results.*.checked"      * is any one key, such as the name of a guarantee
    "**.takeover_ms": "**.lease_failover_ms"     ** is any number of tables, except those called "settings"

Every part of an old path is spelled as it was saved, even if the table above it was renamed too.
"""


def _inside(old_table: str, keys: dict[str, str], new_table: str = "") -> dict[str, str]:
    """Returns the renamed keys of a table that appears in several places, for one of those places."""
    return {f"{old_table}.{old}": f"{new_table or old_table}.{new}" for old, new in keys.items()}


CODES: dict[str, tuple[str, ...]] = {
    "application-lost-write": ("lost-write:application", "lost-write:unknown"),
    "application-write-lost-by-cluster": ("lost-write:cluster",),
    "lost-append": (),  # it always failed a run, so naming it never had an effect
    "simultaneous-win": (),  # a warning of release 0.7; accepting it must not accept the failure `work-without-lock`
}
"""Codes of earlier releases in `--fail-on` and `--accept`, each with the names that now select the same findings."""

EXPLANATION_FILE = "story.txt"
"""The name that `explanation.txt` had in the folder of a shrunk run."""

# ---- keys ------------------------------------------------------------------------------------------------------------

_PLAN_AND_TARGET = {
    "bounds": "deadlines",
    "bounds.lost_writes": "limits.lost_writes",
    "bounds.lost_writes_s": "limits.lost_writes_s",
    "bounds.two_primaries_s": "limits.two_primaries_s",
    "known_limits.kind": "known_limits.type",
    "promises": "guarantees",
}

_GUARANTEE = {"promise": "guarantee"}
_UNTESTABLE = {"promises": "guarantees"}
_VIOLATION = {
    "excuse": "explained_by",
    "numbers.bound_s": "numbers.deadline_s",
    "numbers.deciders": "numbers.coordinators",
    "numbers.deciders_needed": "numbers.coordinators_needed",
    "numbers.excused_s": "numbers.allowance_s",
    "promise": "guarantee",
}
_RESULT = {
    **_inside("known_limits", _VIOLATION),
    **_inside("name_outages", _VIOLATION, "dns_outages"),
    **_inside("unconfirmed", _VIOLATION),
    **_inside("unknown", _GUARANTEE, "inconclusive"),
    **_inside("violations", _VIOLATION),
    "judged": "checked",
    "name_outages": "dns_outages",
    "stats.account_s.excused": "stats.account_s.explained",
    "stats.acts": "stats.work_reports",
    "stats.bound_s": "stats.deadline_s",
    "stats.fenced_acts": "stats.fenced_work_reports",
    "stats.leaders_cut_off": "stats.isolated_leaders",
    "stats.leaders_judged": "stats.leaders_checked",
    "stats.met_a_fault": "stats.exposed_to_fault",
    "stats.refused_by_cut_off_leaders": "stats.refused_by_isolated_leaders",
    "stats.takeover_times_s": "stats.holder_change_times_s",
    "stats.takeovers": "stats.holder_changes",
    "unknown": "inconclusive",
}
_SHRUNK_CASE = {"damage": "impact", "kinds": "fault_types", "promise": "guarantee"}
_FOLLOW_UP = {**_inside("cases", _SHRUNK_CASE), "promise": "guarantee", "story": "explanation"}
_FAILURE = {"damage": "impact", "signature.promise": "signature.guarantee"}
_RUN_COUNTS = {"invalid": "failed", "unknown": "inconclusive", "valid": "passed"}
_RUN_RECORD = {"broken": "violated", "damage": "impact"}
_SIMULATION = {
    "knobs": "parameters",
    "knobs.kinds": "parameters.fault_types",
    "parameters.kinds": "parameters.fault_types",
}

KEYS: dict[str, dict[str, str]] = {
    "plan of 0.1": {"hosts.outside": "hosts.power_command", "nemesis.lease_s": "nemesis.heal_after_s"},
    "plan": {**_PLAN_AND_TARGET, "nemesis.kinds": "nemesis.faults"},
    "campaign plan of 0.1": {
        "fail_on_complaints": "fail_on_reported_errors",
        "lease_s": "heal_after_s",
        "mixes": "fault_sets",
        "settings": "targets",
        "settings.mixes": "targets.fault_sets",
    },
    "campaign plan": {
        **_inside("targets", _PLAN_AND_TARGET),
        "deadlines.judge_s": "deadlines.check_s",
        "targets.twin_of": "targets.fast_variant_of",
    },
    "schedule of 0.1": {"all_at_s": "everyone_at_s", "core_at_s": "majority_at_s"},
    "schedule": {"fault.kind": "fault.type", "faults.kind": "faults.type"},
    "system file": {
        "as_store.takeover_leases": "as_store.failover_leases",
        "as_store.takeover_margin_s": "as_store.failover_margin_s",
        "assumed.deciders": "assumed.coordinators",
        "assumed.no_bounds": "assumed.no_deadlines",
        "claims": "guarantees",
        "clients.via": "clients.proxy",
        "known_limits.kind": "known_limits.type",
        "replication.deciders": "replication.coordinators",
    },
    "case": {**_SIMULATION, **_GUARANTEE},
    "campaign.jsonl": {
        **_inside("said", _FOLLOW_UP | {"story": "narrative", "words": "message"}, "result"),
        **_inside("untestable.*", _UNTESTABLE),
        "job.mix": "job.fault_set",
        "job.place": "job.worker",
        "job.setting": "job.target",
        "kinds": "fault_types",
        "said": "result",
    },
    "outcome.json": {
        **_inside("failures", _FAILURE),
        "complaints": "reported_errors",
        "damaged": "fault_impact",
        "damaged.unknown": "fault_impact.inconclusive",
    },
    "results.json": {
        **_inside("fast_misses", _VIOLATION),
        **_inside("fault_damage", _VIOLATION, "fault_impact"),
        **_inside("limits", _VIOLATION),
        **_inside("results.*", _RESULT),
        **_inside("unknown", _GUARANTEE, "inconclusive"),
        **_inside("untestable", _UNTESTABLE),
        "account_s.excused": "account_s.explained",
        "damage": "impact",
        "fault_damage": "fault_impact",
        "groups.*.broken": "groups.*.violated",
        "subject": "cluster_under_test",
        "unknown": "inconclusive",
    },
    "simulated.json": _SIMULATION,
    "incident.json": {"gaps.is_doubtful": "gaps.is_uncertain"},
    "search.json": {**_SHRUNK_CASE, **_inside("cases", _SHRUNK_CASE)},
    "tried.jsonl": _RUN_RECORD,
    "bisect.json": _GUARANTEE,
    "failover.json": {
        "**.takeover_ms": "**.lease_failover_ms",
        "**.without_acts_ms": "**.without_work_ms",
        "broken": "violated",
        "compared.level": "compared.alpha",
        "compared.samples.after_ms": "compared.samples.after",
        "compared.samples.before_ms": "compared.samples.before",
        "compared.samples.chance": "compared.samples.p_value",
        "compared.samples.figure": "compared.samples.metric",
        "rows.rounds.leader_ms": "rows.rounds.without_leader_ms",
        "rows.rounds.writes_ms": "rows.rounds.without_writes_ms",
        "rows.takeover": "rows.lease_failover",
    },
    "summary.json": {
        **_inside("by_system", _RUN_COUNTS),
        **_inside("by_system.untestable", _UNTESTABLE),
        **_inside("failures.cases", _SHRUNK_CASE),
        **_inside("failures.damage_rates", _GUARANTEE, "failures.impact_rates"),
        **_inside("groups.shrink", _FOLLOW_UP),
        **_inside("runs", _RUN_COUNTS),
        **_inside("runs.*", _RUN_COUNTS),
        **_inside("targets", _RUN_COUNTS),
        "by_system.fault_damage": "by_system.fault_impact",
        "by_system.fault_damage.unknown": "by_system.fault_impact.inconclusive",
        "by_system.faults_by_kind": "by_system.faults_by_type",
        "by_system.name_outages": "by_system.dns_outages",
        "by_system.unclaimed": "by_system.unenforced",
        "by_system.valid_without_failover": "by_system.passed_without_failover",
        "doubts": "inconclusive",
        "failures.damage": "failures.impact",
        "failures.damage_rates": "failures.impact_rates",
        "failures.example.damage": "failures.example.impact",
        "failures.example.story": "failures.example.explanation",
        "failures.promise": "failures.guarantee",
        "faults_by_kind": "faults_by_type",
        "groups.kinds": "groups.fault_types",
        "groups.promise": "groups.guarantee",
        "unknowns": "inconclusive_runs",
    },
}
"""The renamed keys of each format."""

# ---- values ----------------------------------------------------------------------------------------------------------

GUARANTEES: dict[str, str] = {"takeover": "failover"}
"""Names of built-in guarantees."""

REPLACED_GUARANTEES: dict[str, tuple[str, ...]] = {
    "best-history": ("leader-history", "durability"),
    "partial-connectivity": (),
    **{old: (new,) for old, new in GUARANTEES.items()},
}
"""Every guarantee that no longer has its name, with those that have taken its place."""

PHASES: dict[str, str] = {"core": "majority", "all": "everyone"}
"""The two recovery phases in the histories of release 0.1."""

FAULT_TYPES: dict[str, str] = {"cut-clients": "isolate-clients", "cut-port": "partition-port"}
"""Names of fault types."""

SCENARIOS: dict[str, str] = {
    "decider-beside-primary": "coordinator-beside-primary",
    "deciders-down": "coordinators-down",
    "failover-without-decider": "failover-without-coordinator",
    "long-cut": "long-partition",
    "primary-loses-deciders": "primary-loses-coordinators",
    "wrong-name": "dns-fault",
}
"""Names of scenarios."""

TARGETS: dict[str, str] = {"acting": "working"}
"""Words that select the hosts that a fault hits."""

FINDING_CODES: dict[str, str] = {
    "acted-after-expiry": "worked-after-expiry",
    "bound-exceeded": "deadline-exceeded",
    "bound-tight": "deadline-tight",
    "broken": "violated",
    "cannot-judge": "cannot-check",
    "could-claim": "could-enforce",
    "in-doubt": "uncertain",
    "late-act": "late-work-report",
    "no-failover-bound": "no-failover-deadline",
    "no-takeover": "failover-timeout",
    "not-broken": "not-violated",
    "not-claimed": "not-enforced",
    "nothing-judged": "nothing-checked",
    "promise-failed": "guarantee-failed",
    "promise-not-loaded": "guarantee-not-loaded",
    "sparse-acts": "sparse-work-reports",
    "stranded": "did-not-reconnect",
    "too-few-acts": "too-few-work-reports",
    "within-bound": "within-deadline",
}
"""Codes of violations, of the reasons for an inconclusive verdict, and of the findings of `system check`."""

_CAUSES = {"cut-off": "isolated"}
_RULED_OUT = {"duplicate-writes": "duplicate-write", "lost-writes": "lost-write"}
_FAULT_PLACES = {
    "params.names": TARGETS,
    "params.target": TARGETS,
    "params.via": TARGETS,
    "names": TARGETS,
    "scenario": SCENARIOS,
    "target": TARGETS,
    "targets": TARGETS,
    "type": FAULT_TYPES,
    "via": TARGETS,
    "when.server": TARGETS,
}

PLACES: dict[str, dict[str, dict[str, str]]] = {
    "plan": {
        "applications.rules_out": _RULED_OUT,
        "known_limits.type": FAULT_TYPES,
        "nemesis.faults": FAULT_TYPES,
        "nemesis.scenarios": SCENARIOS,
    },
    "campaign plan": {
        "fault_sets.*": FAULT_TYPES,
        "hosts.unsupported_faults": FAULT_TYPES,
        "targets.applications.rules_out": _RULED_OUT,
        "targets.expect": {"valid": "passed"},
        "targets.known_limits.type": FAULT_TYPES,
    },
    "schedule": {f"{array}.{key}": names for array in ("fault", "faults") for key, names in _FAULT_PLACES.items()},
    "application file": {"rules_out": _RULED_OUT},
    "system file": {"exits.faults": FAULT_TYPES, "guarantees.{}": GUARANTEES, "known_limits.type": FAULT_TYPES},
    "case": {"guarantee": GUARANTEES, "parameters.fault_types": FAULT_TYPES},
    # The values of two ops of a history, whose keys have not changed.
    "run op": {
        "applications.*.rules_out": _RULED_OUT,
        "claimed": GUARANTEES,
        "impossible_faults.{}": FAULT_TYPES,
        "impossible_scenarios.{}": SCENARIOS,
        "known_limits.kind": FAULT_TYPES,
        "scenarios.*": SCENARIOS,  # some signs have the name of their scenario
        "scenarios.{}": SCENARIOS,
        "unjudged": GUARANTEES,
        "why.{}": GUARANTEES,
    },
    "nemesis op": {"reason": TARGETS, "scenario": SCENARIOS, "when.server": TARGETS},
    # These apply to every format that is named after its file, and the entries below to one file each.
    "any result": {
        "**.also": GUARANTEES,
        "**.checked.{}": GUARANTEES,
        "**.code": FINDING_CODES,
        "**.codes": FINDING_CODES,
        "**.fault_types": FAULT_TYPES,
        "**.faults.f": FAULT_TYPES,
        "**.faults.{}": FAULT_TYPES,
        "**.faults_by_type.{}": FAULT_TYPES,
        "**.guarantee": GUARANTEES,
        "**.guarantees.{}": GUARANTEES,
        "**.refused.{}": FAULT_TYPES,
        "**.scenarios": SCENARIOS,
        "**.scenarios.{}": SCENARIOS,
        "**.unenforced.{}": GUARANTEES,
        "**.untried.{}": GUARANTEES,
    },
    "results.json": {
        "counts.faults_verified.{}": FAULT_TYPES,
        "groups.*.violated": GUARANTEES,
        "results.*.dns_outages.explained_by": {"wrong-name": "dns-fault"},
        "results.{}": GUARANTEES,
    },
    "incident.json": {"gaps.cause": _CAUSES | {"restarted": "crashed", "stalled": "paused"}},
    "campaign.jsonl": {"fault_types.*": FAULT_TYPES},
    "tried.jsonl": {"held": GUARANTEES, "violated": GUARANTEES},
    "bisect.json": {"releases.runs.outcome": {"broken": "violated"}},
    "failover.json": {
        "**.change.cause": _CAUSES,
        "**.fault": FAULT_TYPES,
        "compared.samples.metric": {"takeover": "lease_failover"},
        "faults": FAULT_TYPES,
    },
    "summary.json": {
        "by_system.verdict": _RUN_COUNTS,
        "not_tested.names": GUARANTEES | FAULT_TYPES | SCENARIOS,
        "not_tested.subject": _GUARANTEE,
    },
}
"""Where the renamed values can appear. They are translated only there, never wherever the word appears.

For each format, this maps the new path of a key to the values that are renamed in its string or its list. A path that
ends in `{}` means the keys of a table: "guarantees.{}" is the keys in `[guarantees]`.
"""
