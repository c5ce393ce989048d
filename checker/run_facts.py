"""The facts about a run that belong to no promise and to no group."""

from __future__ import annotations

from collections import Counter

from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.results import Reason
from onethrone.checker.schema import End, FaultOp

DISK_LIED = Reason("disk-lied", "an injected disk fault lost synced data")


class RunFacts:
    """What the verdict needs to know about the run as a whole: its faults, its `end`, and what is missing."""

    op_types: tuple[type, ...] = (FaultOp, End)

    def __init__(self) -> None:
        self.faults: Counter[str] = Counter()
        """Kind of fault -> how many of them began."""
        self.verified: Counter[str] = Counter()
        """Kind of fault -> how many of them were verified."""
        self.idle = 0
        """How many of those met no packet or sync, and so tested nothing."""
        self.of_clients = 0
        """How many of the others only cut clients off."""
        self.kept: dict[str, str] = {}
        """The files in which a power cut may have left unsynced data, each with the reason."""
        self.first_skew: Op | None = None
        """The first `invoke` of a fault of a server's clock."""
        self.end: End | None = None
        self.gaps: dict[str, Reason] = {}
        """After the last op, a reason for each host whose events may be incomplete."""
        self.impaired: dict[str, Reason] = {}
        """After the last op, a reason for each host whose server the environment kept from taking part."""
        self.service_exits: dict[str, int] = {}
        """By service, when it first exited by itself after the set-up, in ns (`checker.services`)."""
        self._spans: list[tuple[int, int]] = []
        self._lasting_since: dict[str, int] = {}
        """The finished `fault_spans`, and by fault the start of the others."""
        self._lost_syncs: list[Op] = []
        """The ops that start a fault which loses synced data."""
        self._invoked: dict[str, Op] = {}
        """By fault: the `invoke` among them that has no answer yet."""

    @property
    def fault_spans(self) -> list[tuple[int, int]]:
        """From when to when each verified fault lasted, in ns (`checker.exposure`)."""
        return [*self._spans, *((since, FOREVER) for since in self._lasting_since.values())]

    @property
    def liveness_gaps(self) -> dict[str, Reason]:
        """By host, why it cannot be accused of missing a bound."""
        return {**self.impaired, **self.gaps}

    def after_lost_sync(self, time: int, index: int) -> bool:
        """Whether a disk may have lost synced data before this time, in ns, or before the op with this index."""
        return any(time >= lost_sync.time or index > lost_sync.index for lost_sync in self._lost_syncs)

    def _note_lost_sync(self, start: Op) -> None:
        invoke = self._invoked.pop(start.value.fault, None)
        if start.type == "fail":
            self._lost_syncs = [lost_sync for lost_sync in self._lost_syncs if lost_sync is not invoke]
        elif start.value.forgets:
            self._lost_syncs.append(start)
            if start.type == "invoke":
                self._invoked[start.value.fault] = start

    def feed(self, op: Op) -> None:
        """Records an op whose value is one of `op_types`."""
        value = op.value
        if type(value) is End:
            self.end = value
        elif value.step == "start":
            self._note_lost_sync(op)
            if op.type == "invoke":
                self.faults[op.f] += 1
                self.first_skew = self.first_skew or (op if op.f == "clock" else None)
            elif op.type == "ok" and value.has_evidence:
                self.verified[op.f] += 1
                self.kept |= value.kept or {}
                self.idle += value.met_nothing
                self.of_clients += bool(value.cuts_clients) and not value.met_nothing
                if value.effects_after:
                    self._lasting_since.setdefault(value.fault, op.time)
                elif not value.met_nothing:
                    self._spans.append((op.time, op.time))
        elif value.step == "stop" and op.type == "ok" and value.fault in self._lasting_since:
            self._spans.append((self._lasting_since.pop(value.fault), op.time))
