"""Says which kind of process may write which op, and which type from `checker.model.schema` the op's value has."""

from __future__ import annotations

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.model.schema import (
    UNSORTED_REPORTS,
    ConnectedOp,
    CpuUse,
    CpuWait,
    End,
    GroupLabel,
    GroupOp,
    Healed,
    HealthOp,
    InvalidValue,
    Members,
    Phase,
    Reconfigure,
    Recovered,
    RepairedOp,
    RunOp,
    ServiceEvent,
    SnapshotOp,
    Started,
    Starved,
    State,
    Stopped,
    Stored,
    VotersOp,
)
from onethrone.plugins.kubernetes.checker.kubelet_op import KubeletOp
from onethrone.plugins.leases.checker.ops import Lead, Want, WorkReport

CONTROLLER_OPS: dict[str, type[msgspec.Struct]] = {
    "run": RunOp,
    "phase": Phase,
    "group": GroupOp,
    "label": GroupLabel,
    "service-exited": ServiceEvent,
    "service-started": ServiceEvent,
    "connected": ConnectedOp,
    "health": HealthOp,
    "cpu-use": CpuUse,
    "kubelet": KubeletOp,
    "voters": VotersOp,
    "reconfigure": Reconfigure,
    "end": End,
}
"""The type of the value of each op that the controller writes, by `f`."""
SERVER_OPS: dict[str, type[msgspec.Struct]] = {
    "state": State,
    "started": Started,
    "stopped": Stopped,
    "child-exited": Stopped,
    "stored": Stored,
    "healed": Healed,
    "repaired": RepairedOp,
    "snapshot": SnapshotOp,
    "starved": Starved,
    "recovered": Recovered,
    "cpu-wait": CpuWait,
    "members": Members,
    "act": WorkReport,
    "lead": Lead,
    "want": Want,
}
"""The type of the value of each op that a server reports, by `f`."""

_SENDERS = {
    "a client (client processes are numbers)": frozenset(
        {"create", "read", "read-all", "repeats", "append", "read-list"}
    ),
    "the controller": frozenset(CONTROLLER_OPS),
    "a host in the run's ensemble": UNSORTED_REPORTS.union(SERVER_OPS),
}
"""Maps each kind of process, as named in error messages, to the `f` values reserved for it. The nemesis may use any."""
_SENDER_OF = {f: sender for sender, names in _SENDERS.items() for f in names}


def check_process(op: Op) -> None:
    """Checks that an unrecognized op does not use the `f` of another kind of process.

    Ignoring such an op would let a typo in `process` hide a report.

    Raises:
        InvalidValue: Its `f` belongs to clients, the controller or servers.
    """
    sender = _SENDER_OF.get(op.f)
    if sender is not None:
        raise InvalidValue(f"{op.process!r} reports {op.f!r}, but it is not {sender}", op.index)
