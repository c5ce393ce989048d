"""Validates the values of ops, and converts them to the types of `checker.schema`.

`parse_value` rejects a malformed value, so no promise has to handle one (docs/history.md, "Malformed histories"):

>>> from onethrone.checker.schema import EnsembleSettings, ServerEntry
>>> run = RunOp(ensemble={"n1": ServerEntry(1)}, settings=EnsembleSettings(2000, 10, 5))
>>> op = Op(4, 10**9, "n1", "info", "state", {"sid": 1, "role": "LOOKING"})
>>> parse_value(op, run), op.value.role
(True, 'LOOKING')
>>> parse_value(Op(5, 10**9, "n1", "info", "state", {"sid": 2, "role": "LOOKING"}), run)
Traceback (most recent call last):
onethrone.checker.schema.InvalidValue: n1 has sid 1 in the run's ensemble, not 2
"""

from __future__ import annotations

import re
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.checker.fault_effects import InvalidEffect
from onethrone.checker.history import Op, Process
from onethrone.checker.schema import (
    BOUND_MAX_S,
    RESERVED_NAMES,
    SCHEMA,
    UNSORTED_REPORTS,
    Act,
    End,
    FaultOp,
    GroupLabel,
    GroupOp,
    Healed,
    InvalidValue,
    Lead,
    LeaderEvidence,
    LeaseTerms,
    Members,
    Phase,
    Reconfigure,
    Recovered,
    Repaired,
    RunOp,
    ServiceExit,
    Started,
    Starved,
    State,
    StatusAnswer,
    Stopped,
    Stored,
    Want,
)

_CONTROLLER_OPS: dict[str, type[msgspec.Struct]] = {
    "run": RunOp,
    "phase": Phase,
    "group": GroupOp,
    "label": GroupLabel,
    "service-exited": ServiceExit,
    "reconfigure": Reconfigure,
    "end": End,
}
_SERVER_OPS: dict[str, type[msgspec.Struct]] = {
    "state": State,
    "started": Started,
    "stopped": Stopped,
    "stored": Stored,
    "healed": Healed,
    "repaired": Repaired,
    "starved": Starved,
    "recovered": Recovered,
    "members": Members,
    "act": Act,
    "lead": Lead,
    "want": Want,
}

_SENDERS = {
    "a client, which is a number": frozenset({"create", "read", "read-all"}),
    "the controller": frozenset(_CONTROLLER_OPS),
    "a host of the run's ensemble": UNSORTED_REPORTS.union(_SERVER_OPS),
}
"""Which process may send which `f`.  The nemesis may use any."""
_SENDER_OF = {f: sender for sender, names in _SENDERS.items() for f in names}


def check_process(op: Op) -> None:
    """Checks that an unrecognized op does not use the `f` of another kind of process.

    Ignoring such an op would let a typo in `process` hide a report.

    Raises:
        InvalidValue: Its `f` belongs to clients, the controller or servers.
    """
    sender = _SENDER_OF.get(op.f)
    if sender is not None:
        error = InvalidValue(f"{op.process!r} reports {op.f!r}, but it is not {sender}")
        error.index = op.index
        raise error


def parse_value(op: Op, run: RunOp | None) -> bool:
    """Replaces `op.value` with its typed form from `checker.schema`.

    Args:
        op: An op of the controller, the nemesis or a server, with its value as decoded from JSON.
        run: The parsed value of the history's first op; None while parsing that op.  A `group` op adds to its groups.

    Returns:
        False if the schema has no type for the op.  The value is then unchanged.

    Raises:
        InvalidValue: The value is malformed, or contradicts `run`.
    """
    process: Any = op.process
    f = op.f
    from_server = run is not None and process in run.ensemble
    if from_server:
        kind = _SERVER_OPS.get(f)
    elif process == "nemesis":
        kind = FaultOp
    else:
        kind = _CONTROLLER_OPS.get(f) if process == "controller" else None
    if kind is None:
        if not isinstance(process, int) and not (from_server and f in UNSORTED_REPORTS):
            check_process(op)
        if f == "status" and run is not None and from_server:
            _check_status(op, run)
        return False
    if kind is not FaultOp and kind is not Reconfigure and op.type != "info":
        raise InvalidValue(f"{f!r} is a report, so its type must be 'info', not {op.type!r}")
    try:
        value: Any = _convert_state(op.value) if kind is State else _convert(op.value, kind)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of {f!r} is invalid: {error}") from None
    _check(op, value, run)
    op.value = value
    return True


def _check_status(op: Op, run: RunOp) -> None:
    if op.type != "info":
        raise InvalidValue(f"'status' is a report, so its type must be 'info', not {op.type!r}")
    try:
        _check_group(msgspec.convert(op.value, StatusAnswer).group, run)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of 'status' is invalid: {error}") from None


def _check(op: Op, value: Any, run: RunOp | None) -> None:
    kind = type(value)
    if kind is RunOp:
        _check_run(value)
    elif run is None:
        raise InvalidValue('the first op has to be "run", by the process "controller"')
    elif kind is FaultOp:
        _compact_fault(value, op.f, run)
    elif kind is GroupOp:
        _add_group(value, run)
    elif kind is GroupLabel:
        _check_group(value.group, run)
    elif kind is Reconfigure or kind is Members:
        _check_membership(op.f, value, run)
    elif kind is State or kind is Started or kind is Stored:
        _check_server(op.process, value, run)
        if kind is not Started:
            _check_group(value.group, run)
    elif (kind is Act or kind is Lead or kind is Want) and run.ensemble[str(op.process)].role != "candidate":
        raise InvalidValue(f"{op.process} reports {op.f!r}, but it is not a candidate in the run's ensemble")


class FastParser:
    """A fast path for `parse_value` that handles the bulk of server reports: well-formed `state` and `stored` ops."""

    def __init__(self, run: RunOp) -> None:
        self._sids: dict[Process, object] = {host: server.sid for host, server in run.ensemble.items()}
        self._in_groups = run.groups is not None
        self.groups: dict[str, str] = {}
        """The interned name of each group so far, so that buffered ops share one copy."""

    def parse(self, op: Op) -> bool:
        """Parses the op's value if it can.  Returns False if the op needs `parse_value`, which also reports errors."""
        f, sid = op.f, self._sids.get(op.process)
        if sid is None or (f != "state" and f != "stored") or op.type != "info":  # noqa: PLR1714 - faster
            return False
        value = op.value
        if type(value) is not State and type(value) is not Stored:
            try:
                op.value = value = _convert_fast(value, _SERVER_OPS[f])
            except msgspec.ValidationError:
                return False
        if f == "state":
            role: str = value.role
            if value.established and (role != "LEADING" or value.epoch is None):
                return False
            if role != "LEADING":
                value.evidence = None
        group = value.group
        if self._in_groups or group is not None:
            if (group := self.groups.get(group)) is None:
                return False
            value.group = group
        return value.sid == sid or value.sid is None


def _convert_fast(value: Any, kind: type[msgspec.Struct]) -> Any:
    """Passes `str_keys` only for evidence, which quotes its sids: the option costs a quarter of the time."""
    if isinstance(value, dict) and value.get("evidence"):
        return msgspec.convert(value, kind, str_keys=True)
    return msgspec.convert(value, kind)


def _convert_state(value: Any) -> Any:
    """Converts a `state`, whichever form its evidence has."""
    if isinstance(value, dict) and isinstance(evidence := value.get("evidence"), dict):
        value = value | {"evidence": _convert_evidence(evidence) if value.get("role") == "LEADING" else None}
    return _convert(value, State)


def _convert_evidence(evidence: dict[str, Any]) -> LeaderEvidence:
    sids = {kind: _sids(kind, evidence.get(kind)) for kind in ("votes", "epoch_acks", "newleader_acks")}
    if isinstance(votes := sids["votes"], dict):
        sids["votes"] = {sid: vote if isinstance(vote, dict) else {} for sid, vote in votes.items()}
    return msgspec.convert(evidence | sids, LeaderEvidence)


def _sids(kind: str, evidence: Any) -> list[int] | dict[int, Any] | None:
    """Converts the sids in one kind of evidence, which may be quoted, to numbers."""
    if evidence is None:
        return None
    if not isinstance(evidence, list | dict):
        raise InvalidValue(f"evidence.{kind} has to be a list of sids, or an object by sid, not {evidence!r}")
    for sid in evidence:
        if type(sid) is not int and not (isinstance(sid, str) and re.fullmatch("-?[0-9]{1,4300}", sid)):
            raise InvalidValue(f"evidence.{kind}: {sid!r} is not a sid")
    return (
        [int(sid) for sid in evidence]
        if isinstance(evidence, list)
        else {int(sid): item for sid, item in evidence.items()}
    )


def _convert(value: Any, kind: type[msgspec.Struct]) -> msgspec.Struct:
    """Converts `value` to `kind`.  Raises msgspec.ValidationError."""
    if value is None:
        value = {}
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError:
        if isinstance(value, dict) and None in value.values():  # a field that is null is absent
            return msgspec.convert({name: item for name, item in value.items() if item is not None}, kind)
        raise


def _check_run(run: RunOp) -> None:
    if run.schema != SCHEMA:
        raise InvalidValue(f"schema {run.schema} is not known; this checker reads schema {SCHEMA}")
    run.unjudged = [*catalog.current_names(run.unjudged, run.promises)]
    promises = catalog.promises_of(run.election)
    for key, names in (("unjudged", run.unjudged), ("claimed", run.claimed)):
        for name in names:
            if name not in catalog.promises():
                raise InvalidValue(f"{key}: {name!r} is not a promise; they are {', '.join(promises)}")
    for name in run.promises:
        if name in catalog.promises():
            raise InvalidValue(f"promises: {name!r} is the name of a built-in promise")
    run.unjudged += [
        name
        for name, promise in promises.items()
        if name not in run.unjudged
        if (promise.opt_in and name not in run.claimed)
        or (promise.needs_faults and not run.faults_known)
        or catalog.claimed_as(name) in run.unjudged
    ]
    for group, members in (run.groups or {}).items():
        _check_members(group, members, run)
    _check_ensemble(run)
    _check_quorum(run)
    if run.faults_known and (run.bounds.convergence_s is None or run.bounds.stepping_down_s is None):
        _check_settings(run)


def _check_ensemble(run: RunOp) -> None:
    for host in RESERVED_NAMES:
        if host in run.ensemble:
            raise InvalidValue(f"ensemble: no host may be called {host!r}, which is a process of every run")
    sids = [server.sid for server in run.ensemble.values()]
    if len(set(sids)) < len(sids):
        raise InvalidValue("two servers of the ensemble have the same sid")
    if run.lease is not None:
        _check_lease(run, run.lease)
    elif run.candidates:
        raise InvalidValue(f'ensemble: {run.candidates[0]} is a candidate, but the run op has no "lease"')
    elif not run.voters:
        raise InvalidValue("the ensemble has no participant")


def _check_lease(run: RunOp, lease: LeaseTerms) -> None:
    voters = run.voters
    if not run.candidates:
        raise InvalidValue('lease: no host of the ensemble has the role "candidate"')
    if not run.faults_known:
        raise InvalidValue('lease: a run with a lease cannot be judged with "faults_known": false')
    if run.groups is not None:
        raise InvalidValue('lease: a run with a lease cannot have "groups"')
    if not lease.duration_s:
        raise InvalidValue("lease.duration_s has to be more than 0")
    if bool(voters) == (lease.store == "none"):
        has = "participants" if voters else "no participant"
        raise InvalidValue(f"lease.store is {lease.store!r}, but the ensemble has {has}")
    for host in run.candidates:
        for used in run.ensemble[host].uses or []:
            if used not in voters:
                raise InvalidValue(f"ensemble: {host} uses {used!r}, which is not a participant")


def _check_settings(run: RunOp) -> None:
    """Checks the settings from which a missing bound is derived."""
    for name, value in (("tick_ms", run.settings.tick_ms), ("init_limit", run.settings.init_limit),
                        ("sync_limit", run.settings.sync_limit)):  # fmt: skip
        if value <= 0:
            raise InvalidValue(f"settings.{name} has to be more than 0, not {value}")
    ticks = 4 * max(run.settings.init_limit, run.settings.sync_limit) + 2  # no fewer than any bound has
    if ticks * run.settings.tick_ms + run.settings.max_notification_interval_ms > BOUND_MAX_S * 1000:
        raise InvalidValue(f"settings: a bound that follows from them is above {BOUND_MAX_S} s; give shorter times")


def _check_members(group: str, members: list[str], run: RunOp) -> None:
    outsiders = [host for host in members if host not in run.ensemble]
    if outsiders or not members:
        problem = f"{outsiders[0]!r} is not a host of the run's ensemble" if outsiders else "it has no members"
        raise InvalidValue(f"group {group!r}: {problem}")


def _add_group(group_op: GroupOp, run: RunOp) -> None:
    if run.groups is None:
        raise InvalidValue('"group": the run op has no "groups"; {} means that they are created later')
    if group_op.group in run.groups:
        raise InvalidValue(f"group {group_op.group!r} already exists")
    _check_members(group_op.group, group_op.members, run)
    run.groups[group_op.group] = group_op.members


def _check_group(group: str | None, run: RunOp) -> None:
    if run.groups is None:
        if group is not None:
            raise InvalidValue(f'group {group!r}: the run op has no "groups"')
    elif group not in run.groups:
        raise InvalidValue(f'group {group!r} is not declared by the run op or by an earlier "group" op')


def _check_membership(f: str, value: Reconfigure | Members, run: RunOp) -> None:
    hosts = [*value.voters, *value.learners] if isinstance(value, Members) else [value.host]
    if outsiders := [host for host in hosts if host not in run.ensemble]:
        advice = 'declare it there, with the role "spare" if it joins later'
        raise InvalidValue(f"{f!r}: {outsiders[0]!r} is not a host of the run's ensemble; {advice}")
    if len(set(hosts)) < len(hosts):
        raise InvalidValue(f"{f!r}: {max(hosts, key=hosts.count)} is listed twice")
    fixed = {
        "groups": run.groups is not None,
        "a lease": run.lease,
        "a hierarchical quorum": run.quorum.kind != "majority",
    }
    if f == "reconfigure" and (feature := next((name for name, has in fixed.items() if has), None)):
        raise InvalidValue(f"'reconfigure': the members of a run with {feature} cannot change")


def _check_quorum(run: RunOp) -> None:
    for sid in run.quorum.weights:
        if not re.fullmatch("[0-9]{1,18}", sid):
            raise InvalidValue(f"quorum.weights: {sid!r} is not a sid")
    if run.quorum.kind == "hierarchical":
        grouped = sorted(sid for group in run.quorum.groups.values() for sid in group)
        if grouped != sorted(run.sid(host) for host in run.voters):
            raise InvalidValue("quorum.groups: every participant has to be in exactly one group")
        if not any(run.quorum.weights.get(str(sid), 1) for sid in grouped):
            raise InvalidValue("quorum.weights: all are 0, so there is no quorum; give some participant a weight")


class MissingEpoch(InvalidValue):
    """A leader names no epoch, in a run that judges `unique-leader`."""


def _check_server(host: Process, value: State | Started | Stored, run: RunOp) -> None:
    server = run.ensemble[str(host)]
    if value.sid is not None and value.sid != server.sid:
        raise InvalidValue(f"{host} has sid {server.sid} in the run's ensemble, not {value.sid}")
    if type(value) is State:
        if value.role != "LEADING":
            value.evidence = None
        if value.established and value.role != "LEADING":
            raise InvalidValue('"established" is only for a leader')
        if value.established and value.epoch is None and not value.epoch_inferred and _needs_epochs(run):
            raise MissingEpoch('an "established" leader needs its "epoch" if unique-leader is judged')


def _needs_epochs(run: RunOp) -> bool:
    return run.lease is None and "unique-leader" not in run.unjudged


def _met_nothing(evidence: Any) -> bool:
    return isinstance(evidence, dict) and 0 in (evidence.get("packets"), evidence.get("syncs"), evidence.get("lookups"))


def _kept(evidence: dict[str, Any]) -> dict[str, str]:
    kept = {}
    for host, own in evidence.items():
        if isinstance(own, dict) and "unmodeled" in own:
            kept[f"any file of {host}"] = str(own["unmodeled"])
        elif isinstance(own, dict) and isinstance(own.get("kept"), dict):
            kept |= {name: str(why) for name, why in own["kept"].items()}
    return kept


def _looked_up(evidence: dict[str, Any]) -> dict[str, list[str]] | None:
    looked_up: dict[str, list[str]] = {}
    for host, own in evidence.items():
        if type(own) is dict and "lookups" in own:
            if own["lookups"] == 0:
                looked_up[host] = []
            elif type(names := own.get("looked_up")) is dict and names:
                looked_up[host] = list(names)
    return looked_up or None


def _asks(effects: list[dict[str, Any]]) -> dict[str, list[str]] | None:
    """Merges the valid effects `names`."""
    asks: dict[str, list[str]] = {}
    for effect in effects:
        for asker, hosts in effect.get("names", {}).items():
            asks[asker] = [*asks.get(asker, []), *hosts]
    return {asker: hosts for asker, hosts in asks.items() if hosts} or None


def _compact_fault(fault: FaultOp, f: str, run: RunOp) -> None:
    """Replaces the op's effects with a bit set, and its evidence with a flag."""
    effects, evidence, fault.has_effects = fault.effects, fault.evidence or {}, fault.effects is not None
    fault.has_evidence = bool(fault.evidence)
    fault.met_nothing = fault.step == "stop" and fault.has_evidence and all(map(_met_nothing, evidence.values()))
    fault.effects = fault.evidence = None
    fault.asks = None
    fault.kept = _kept(evidence) or None
    if fault.step == "stop":
        fault.looked_up = _looked_up(evidence)
        return
    if outsiders := [host for host in fault.moved if host not in run.ensemble]:
        raise InvalidValue(
            f"the value of {f!r} is invalid: moved: {outsiders[0]!r} is not a host of the run's ensemble"
        )
    if effects is None:
        fault.effects_after = run.effects.unknown(f)
        return
    if fault.runs_ordinarily and run.lease is None:
        effects = [{kind: targets for kind, targets in effect.items() if kind != "clock"} for effect in effects]
    try:
        fault.effects_after = run.effects.parse(effects)
    except InvalidEffect as error:
        raise InvalidValue(f"the value of {f!r} is invalid: effects: {error}") from None
    if fault.effects_after & run.effects.counted:
        fault.asks = _asks(effects)
    if fault.runs_ordinarily and run.lease is not None:  # a store may expire leases by its wall clock
        for host, server in run.ensemble.items():
            if server.role != "participant":
                fault.effects_after &= ~run.effects.on_host("clock", host)
