"""Turns the values of ops into the types of `checker.schema`.

`parse_value(op, run)` refuses a value that makes no sense, so no promise meets half a value:

>>> from onethrone.checker.schema import EnsembleSettings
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
from onethrone.checker.effects import EffectProblem
from onethrone.checker.history import Op, Process
from onethrone.checker.schema import (
    BOUND_MAX_S,
    FOR_REPORTS,
    NO_HOSTS,
    SCHEMA,
    End,
    FaultOp,
    GroupOp,
    Healed,
    InvalidValue,
    OnDisk,
    Phase,
    Proof,
    Recovered,
    RunOp,
    ServerEntry,
    Started,
    Starved,
    State,
    StatusAnswer,
    Stopped,
)

_of_controller: dict[str, type[msgspec.Struct]] = {"run": RunOp, "phase": Phase, "group": GroupOp, "end": End}
_of_server: dict[str, type[msgspec.Struct]] = {
    "state": State,
    "started": Started,
    "stopped": Stopped,
    "stored": OnDisk,
    "healed": Healed,
    "starved": Starved,
    "recovered": Recovered,
}

_SPEAKERS = {
    "a client, which is a number": frozenset({"create", "read", "read-all"}),
    "the controller": frozenset(_of_controller),
    "a host of the run's ensemble": FOR_REPORTS.union(_of_server),
}
"""Who alone says which `f`; the nemesis says what it likes."""
_speaker_of = {f: speaker for speaker, said in _SPEAKERS.items() for f in said}


def check_unknown(op: Op) -> None:
    """Raises ValueProblem for an op that `typed` or a promise of clients does not know, if another process says its
    `f`: to pass over it would make a report vanish over a slip in `process`."""
    speaker = _speaker_of.get(op.f)
    if speaker is not None:
        problem = InvalidValue(f"{op.process!r} reports {op.f!r}, but it is not {speaker}")
        problem.index = op.index
        raise problem


def parse_value(op: Op, run: RunOp | None) -> bool:
    """Puts the typed value into `op.value`.  Returns False for an `f` that is not known here.  Raises ValueProblem."""
    process: Any = op.process
    f = op.f
    server = run.ensemble.get(process) if run is not None else None
    if server is not None:
        kind = _of_server.get(f)
    elif process == "nemesis":
        kind = FaultOp
    else:
        kind = _of_controller.get(f) if process == "controller" else None
    if kind is None:
        if not isinstance(process, int) and (server is None or f not in FOR_REPORTS):
            check_unknown(op)
        if f == "status" and run is not None and server is not None:
            _check_status(op, run)
        return False
    if kind is not FaultOp and op.type != "info":
        raise InvalidValue(f"{f!r} is a plain report, whose type is 'info', not {op.type!r}")
    try:
        value: Any = _state(op.value) if kind is State else _convert(op.value, kind)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of {f!r} is not right: {error}") from None
    if kind is FaultOp and run is not None:
        _compact(value, f, run)
    elif kind is RunOp:
        _check_run(value)
    elif run is None:
        raise InvalidValue('the first op has to be "run", by the process "controller"')
    else:
        _check(process, value, run)
    op.value = value
    return True


def _check_status(op: Op, run: RunOp) -> None:
    if op.type != "info":
        raise InvalidValue(f"'status' is a plain report, whose type is 'info', not {op.type!r}")
    try:
        _check_group(msgspec.convert(op.value, StatusAnswer).group, run)
    except msgspec.ValidationError as error:
        raise InvalidValue(f"the value of 'status' is not right: {error}") from None


def _check(process: Process, value: Any, run: RunOp) -> None:
    kind = type(value)
    if kind is State or kind is Started or kind is OnDisk:
        _check_server(process, value, run.ensemble[str(process)])
    if kind is State or kind is OnDisk:
        _check_group(value.group, run)
    elif kind is GroupOp:
        _add_group(value, run)


class UsualReports:
    """The short way to a typed value, for nearly all that servers report: a `state` or `stored` with nothing odd."""

    def __init__(self, run: RunOp) -> None:
        self._sids: dict[Process, object] = {host: server.sid for host, server in run.ensemble.items()}
        self._in_groups = run.groups is not None
        self.groups: dict[str, str] = {}
        """The name of each group so far, by itself: the ops that wait for their order share one copy of it."""

    def typed(self, op: Op) -> bool:
        """Whether the op has a typed value now.  If not, the function `typed` knows better, or says what is wrong."""
        f, sid = op.f, self._sids.get(op.process)
        if sid is None or (f != "state" and f != "stored") or op.type != "info":  # noqa: PLR1714 - faster
            return False
        value = op.value
        if type(value) is not State and type(value) is not OnDisk:
            try:
                op.value = value = _usual(value, _of_server[f])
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


def _usual(value: Any, kind: type[msgspec.Struct]) -> Any:
    """Only evidence has sids in quotes, and to name an option takes a quarter of the time.  Raises ValidationError."""
    if isinstance(value, dict) and value.get("evidence"):
        return msgspec.convert(value, kind, str_keys=True)
    return msgspec.convert(value, kind)


def _state(value: Any) -> Any:
    """`value` as a State, in whichever way it writes its evidence.  Raises msgspec.ValidationError, ValueProblem."""
    if isinstance(value, dict) and isinstance(shown := value.get("evidence"), dict):
        value = value | {"evidence": _proof(shown) if value.get("role") == "LEADING" else None}
    return _convert(value, State)


def _proof(shown: dict[str, Any]) -> Proof:
    sids = {kind: _sids(kind, shown.get(kind)) for kind in ("votes", "epoch_acks", "newleader_acks")}
    if isinstance(votes := sids["votes"], dict):
        sids["votes"] = {sid: vote if isinstance(vote, dict) else {} for sid, vote in votes.items()}
    return msgspec.convert(shown | sids, Proof)


def _sids(kind: str, shown: Any) -> list[int] | dict[int, Any] | None:
    """The same with numbers for sids, which may stand in quotes."""
    if shown is None:
        return None
    if not isinstance(shown, list | dict):
        raise InvalidValue(f"evidence.{kind} has to be a list of sids, or an object by sid, not {shown!r}")
    for sid in shown:
        if type(sid) is not int and not (isinstance(sid, str) and re.fullmatch("-?[0-9]{1,4300}", sid)):
            raise InvalidValue(f"evidence.{kind}: {sid!r} is not a sid")
    return [int(sid) for sid in shown] if isinstance(shown, list) else {int(sid): said for sid, said in shown.items()}


def _convert(value: Any, kind: type[msgspec.Struct]) -> msgspec.Struct:
    """`value` as a `kind`.  Raises msgspec.ValidationError."""
    if value is None:
        value = {}
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError:
        if isinstance(value, dict) and None in value.values():  # a field that is null is absent
            return msgspec.convert({name: said for name, said in value.items() if said is not None}, kind)
        raise


def _check_run(run: RunOp) -> None:
    if run.schema != SCHEMA:
        raise InvalidValue(f"schema {run.schema} is not known; this checker reads schema {SCHEMA}")
    run.unjudged = [*catalog.current_names(run.unjudged)]
    for name in run.unjudged:
        if name not in catalog.PROMISE_NAMES:
            raise InvalidValue(f"unjudged: {name!r} is not a promise; they are {', '.join(catalog.PROMISE_NAMES)}")
    for group, members in (run.groups or {}).items():
        _check_members(group, members, run)
    for host in NO_HOSTS:
        if host in run.ensemble:
            raise InvalidValue(f"ensemble: no host may be called {host!r}, which is a process of every run")
    sids = [server.sid for server in run.ensemble.values()]
    if len(set(sids)) < len(sids):
        raise InvalidValue("two servers of the ensemble have the same sid")
    if not run.voters:
        raise InvalidValue("the ensemble has no participant")
    _check_quorum(run)
    if run.bounds.convergence_s is not None and run.bounds.stepping_down_s is not None:
        return
    for name, value in (("tick_ms", run.settings.tick_ms), ("init_limit", run.settings.init_limit),
                        ("sync_limit", run.settings.sync_limit)):  # fmt: skip
        if value <= 0:
            raise InvalidValue(f"settings.{name} has to be more than 0, not {value}")
    ticks = 4 * max(run.settings.init_limit, run.settings.sync_limit) + 2  # no fewer than any bound has
    if ticks * run.settings.tick_ms + run.settings.max_notification_interval_ms > BOUND_MAX_S * 1000:
        raise InvalidValue(f"settings: a bound that follows from them is above {BOUND_MAX_S} s; give shorter times")


def _check_members(group: str, members: list[str], run: RunOp) -> None:
    strangers = [host for host in members if host not in run.ensemble]
    if strangers or not members:
        who = f"{strangers[0]!r} is not a host of the run's ensemble" if strangers else "it has no members"
        raise InvalidValue(f"group {group!r}: {who}")


def _add_group(made: GroupOp, run: RunOp) -> None:
    if run.groups is None:
        raise InvalidValue('"group": the run op has no "groups"; {} says that they are made later')
    if made.group in run.groups:
        raise InvalidValue(f"group {made.group!r} is there already")
    _check_members(made.group, made.members, run)
    run.groups[made.group] = made.members


def _check_group(group: str | None, run: RunOp) -> None:
    if run.groups is None:
        if group is not None:
            raise InvalidValue(f'group {group!r}: the run op has no "groups"')
    elif group not in run.groups:
        raise InvalidValue(f'group {group!r} is none that the run op or an earlier op "group" names')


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


def _check_server(host: Process, value: State | Started | OnDisk, server: ServerEntry) -> None:
    if value.sid is not None and value.sid != server.sid:
        raise InvalidValue(f"{host} has sid {server.sid} in the run's ensemble, not {value.sid}")
    if type(value) is State:
        if value.role != "LEADING":
            value.evidence = None
        if value.established and (value.role != "LEADING" or value.epoch is None):
            raise InvalidValue('"established" is said of a leader, and with its "epoch"')


def _compact(fault: FaultOp, f: str, run: RunOp) -> None:
    """Keeps its effects as a set, in the place of effects and evidence."""
    listed, fault.listed = fault.effects, fault.effects is not None
    fault.shown = bool(fault.evidence)
    fault.effects = fault.evidence = None
    if fault.step == "stop":
        return
    if listed is None:
        fault.after = run.effects.unknown(f)
        return
    if fault.runs_ordinarily:
        listed = [{kind: what for kind, what in effect.items() if kind != "clock"} for effect in listed]
    try:
        fault.after = run.effects.of(listed)
    except EffectProblem as problem:
        raise InvalidValue(f"the value of {f!r} is not right: effects: {problem}") from None
