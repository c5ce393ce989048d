"""Follows the `kubelet` ops for a run's timeline."""

from __future__ import annotations

from typing import Any

import msgspec

from onethrone.checker.history import Op
from onethrone.harness.results.timeline.timeline import Event, Timeline, TimelineTracker
from onethrone.harness.results.timeline.transitions import typed
from onethrone.plugins.kubernetes.checker.kubelet_op import KubeletOp


class KubeletTracker(TimelineTracker):
    """What the kubelet did to each pod."""

    def __init__(self, timeline: Timeline) -> None:
        super().__init__(timeline)
        self.ops: list[Op] = []

    def feed(self, op: Op, fields: dict[str, Any], events: list[Event]) -> None:
        """Keeps a `kubelet` op, and shows a coordinator as down while its container is not running."""
        if (op.process, op.f) != ("controller", "kubelet"):
            return
        value = typed(fields, KubeletOp)
        if self.timeline.window_ns is None:  # the live view must not grow
            self.ops.append(msgspec.structs.replace(op, value=value))
        if value.event == "stopped":
            self.timeline.hold_service(op, value.host, "it is waiting for the kubelet")
        elif value.event == "started":
            self.timeline.hold_service(op, value.host, None)

    def was_asked_to_stop(self, host: str, time: int) -> bool:
        """Returns True if the container was being killed at `time`, or its pod deleted."""
        ops = (op for op in self.ops if op.value.host == host and op.earliest <= time)
        events = [op.value.event for op in ops if op.value.event in ("started", "killing", "deleted")]
        return bool(events) and events[-1] != "started"


def kubelet_ops(timeline: Timeline) -> list[Op]:
    """Returns the `kubelet` ops, whose values are `KubeletOp`s."""
    return timeline.tracker(KubeletTracker).ops
