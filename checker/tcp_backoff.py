"""Notes on connections that TCP's retransmission backoff kept silent after a partition had ended.

Such a connection can prolong an election although no fault is active (RFC 6298, section 5).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.history import Op

NOTES_MAX = 20
PORTS_MAX = 10


def notes(faults: Iterable[RecordedFault]) -> list[str]:
    """Returns a note for each fault that left TCP connections in retransmission backoff, up to `NOTES_MAX` notes."""
    return list(islice((note for fault in faults if fault.stopped for note in _note(fault.stopped)), NOTES_MAX))


def _note(stop: Op) -> Iterator[str]:
    """Yields one note with the remaining TCP backoff per port, if the op that stopped a fault reports any."""
    longest_ms: dict[str, int] = {}
    for evidence in (stop.value.evidence or {}).values():
        silent = evidence.get("silent_ms") if isinstance(evidence, dict) else None
        if not isinstance(silent, dict):
            continue
        for peer, remaining_ms in silent.items():
            port = str(peer).rpartition(":")[2]
            if type(remaining_ms) is int:
                longest_ms[port] = max(remaining_ms, longest_ms.get(port, 0))
    if waits := [f"{longest_ms[port] / 1000:.1f} s on port {port}" for port in sorted(longest_ms)[:PORTS_MAX]]:
        yield (
            f"when {stop.f} {stop.value.fault} ended, TCP had backed off, "
            f"which delayed its next retry by up to {', '.join(waits)}"
        )
