"""What went wrong on purpose: each fault from when it was asked for until it was verified to be over.

A fault has four times.  It is *possible* from when its start was asked for, *certain* from when every host had verified
it, certain no longer from when its end was asked for, and *over* from when that was verified.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from onethrone.checker.history import Op
from onethrone.harness.report.formatting import compact, mapping, stat, texts, visible
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.formatting import describe_trigger, join_names
from onethrone.nemesis.targets import TARGETS

_KNOWN = {
    "fault", "step", "hosts", "effects", "evidence", "began", "done", "time", "grudge", "links", "in_place_ms",
    "trigger", "late_ms",
}  # fmt: skip

LINKS_NAMED_MAX = 5
"""More hosts that do not hear are counted, not named."""

# How a kind that is not known here is drawn: by what the history says that it takes.
_EFFECTS = {"down": "down", "paused": "paused", "drops": "cut", "degraded": "poor", "clock": "clock"}


@dataclass
class FaultRow:
    """One fault; times in nanoseconds of the run, None where it did not come so far."""

    id: str
    kind: str
    index: int
    hosts: list[str] = field(default_factory=list)
    effects: list[dict[str, Any]] = field(default_factory=list)
    links: dict[str, list[str]] = field(default_factory=dict)
    aim: str = ""
    """Shape and targets, in words: `isolate of n4 (leader)`."""
    change: str = ""
    """What happens to a clock: `jump`."""
    targets: list[str] = field(default_factory=list)
    params: str = ""
    asked: int | None = None
    began: int | None = None
    undo_asked: int | None = None
    undone: int | None = None
    outcome: str = "unknown"
    error: str = ""
    evidence: list[tuple[str, str]] = field(default_factory=list)
    undo_evidence: list[tuple[str, str]] = field(default_factory=list)
    packets: int | None = None
    """How many packets it hit, by the evidence of its end; None where no host counted any."""
    steps: int = 0

    @property
    def group(self) -> str:
        """cut, down, paused, clock, poor or other."""
        if self.kind in KINDS:
            return KINDS[self.kind].style
        named = [_EFFECTS[name] for effect in self.effects for name in effect if name in _EFFECTS]
        return named[0] if named else "other"

    @property
    def happened(self) -> bool:
        """Whether it is to be drawn: what was refused never held."""
        return self.outcome != "failed"

    def possible(self, end: int) -> tuple[int, int]:
        """From when to when it may have held, in a run that ended at `end`."""
        start = next((t for t in (self.asked, self.began, self.undo_asked, self.undone) if t is not None), 0)
        return start, end if self.undone is None else self.undone

    def cut_off(self) -> str:
        """`n3 is cut off from n1 and n2`, if the fault cuts all links between two sides and no others; or else ""."""
        cut = {(host, peer) for host, peers in self.links.items() for peer in peers}
        if self.group != "cut" or not cut:
            return ""
        many = max(self.links.values(), key=len)
        few = self.links.get(many[0], [])
        if cut != {link for a in few for b in many for link in ((a, b), (b, a))}:
            return ""
        return f"{join_names(few)} {'is' if len(few) == 1 else 'are'} cut off from {join_names(many)}"

    def briefly(self) -> str:
        """`kill of n1`, `clock jump of n2`, or `partition: n3 is cut off from n1 and n2`."""
        return f"{self.kind}: {self.cut_off()}" if self.cut_off() else self.name()

    def name(self) -> str:
        """The kind of fault and its targets."""
        return f"{self.kind} {self.change}".strip() + (f" of {join_names(self.targets)}" if self.targets else "")

    def says(self) -> str:
        """The fault in one line: `partition isolate of n4 (leader): n4 is cut off from n1 and n2`."""
        how = "hears nothing from" if self.group == "cut" else "hears badly from"
        links = [f"{host} {how} {' '.join(peers)}" for host, peers in self.links.items() if peers]
        words = " ".join(filter(None, (self.kind, self.change, self.aim)))
        if self.cut_off():
            return f"{words}: {self.cut_off()}"
        if len(links) > LINKS_NAMED_MAX:
            return (
                f"{words}: {sum(map(len, self.links.values()))} links {'cut' if self.group == 'cut' else 'disturbed'}"
            )
        return f"{words}: {', '.join(links)}" if links else words

    def takes_down(self) -> list[str]:
        """The hosts whose server it takes down."""
        return [host for effect in self.effects for host in texts(effect.get("down"))]


class Faults:
    """Collects the nemesis' ops into faults, in the order in which they were asked for."""

    def __init__(self) -> None:
        self.faults: dict[str, FaultRow] = {}

    def feed(self, op: Op) -> None:
        value = mapping(op.value)
        name = str(value.get("fault") or f"{op.f} (op {op.index})")
        fault = self.faults.get(name)
        if fault is None:
            fault = self.faults[name] = FaultRow(name, op.f, op.index)
        step = value.get("step", "start")
        if step == "arm":
            self._arm(fault, op, value)
        elif step == "start":
            self._start(fault, op, value)
        elif step == "stop":
            self._stop(fault, op, value)
        else:
            fault.steps += op.type == "ok"

    def _arm(self, fault: FaultRow, op: Op, value: dict[str, Any]) -> None:
        """It waits for an event, and has not happened until that comes."""
        fault.outcome = "failed"
        fault.aim = f'waits for "{visible(str(mapping(value.get("when")).get("event")))}"'
        fault.error = visible(op.error or "its event had not come when the history ended")

    def _start(self, fault: FaultRow, op: Op, value: dict[str, Any]) -> None:
        fault.hosts = texts(value.get("hosts")) or fault.hosts
        if isinstance(value.get("effects"), list):
            fault.effects = [mapping(effect) for effect in value["effects"]]
        links = value.get("grudge") or value.get("links")
        for effect in fault.effects:
            links = links or effect.get("drops") or effect.get("degraded")
        if isinstance(links, dict):
            fault.links = {str(k): texts(v) for k, v in links.items()}
        targets = texts(value.get("targets")) or fault.hosts
        fault.targets, fault.change = targets, str(value.get("change") or fault.change)
        shape, reason = value.get("shape"), value.get("reason")
        fault.aim = " ".join(
            [*([str(shape)] if isinstance(shape, str) else []), *(["of", *targets] if targets else [])]
        ) + (_chosen(reason) if isinstance(reason, str) and reason else "")
        params = {k: v for k, v in value.items() if k not in _KNOWN and k not in ("targets", "shape", "reason")}
        fault.params = ", ".join(" ".join(stat(k, v)) for k, v in params.items() if v is not None)
        fault.evidence = _by_host(value.get("evidence")) or fault.evidence
        if isinstance(value.get("trigger"), dict):
            fault.aim += f", {describe_trigger(value['trigger'], targets, value.get('late_ms'))}"
            if op.type == "invoke":
                fault.outcome, fault.error = "unknown", ""
        if op.error:
            fault.error = visible(op.error)
        if op.type == "invoke":
            fault.asked = op.time if fault.asked is None else fault.asked
        elif op.type == "ok":
            fault.began = op.time
            if fault.evidence:
                fault.outcome = "verified"
        elif op.type == "fail":
            fault.outcome = "failed"

    def _stop(self, fault: FaultRow, op: Op, value: dict[str, Any]) -> None:
        fault.undo_evidence = _by_host(value.get("evidence")) or fault.undo_evidence
        counted = [mapping(shown).get("packets") for shown in mapping(value.get("evidence")).values()]
        hit = [packets for packets in counted if isinstance(packets, int)]
        fault.packets = sum(hit, fault.packets or 0) if hit else fault.packets
        if op.error:
            fault.error = visible(op.error)
        if op.type == "invoke":
            fault.undo_asked = op.time if fault.undo_asked is None else fault.undo_asked
        elif op.type == "ok":
            fault.undone = op.time


def _chosen(reason: str) -> str:
    """Why the targets were chosen: the word that the fault was aimed by, or a phrase if that word fitted nobody."""
    return f" ({reason})" if reason in TARGETS else f", aimed at {reason}"


def _by_host(evidence: Any) -> list[tuple[str, str]]:
    return [(str(host), compact(shown)) for host, shown in sorted(mapping(evidence).items())]
