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


def silences_ms(stop: Op, host: str) -> dict[str, int]:
    """Maps each peer address to the TCP backoff that `host` had left, as reported in the op that stopped a fault."""
    evidence = (stop.value.evidence or {}).get(host)
    silent = evidence.get("silent_ms") if isinstance(evidence, dict) else None
    if not isinstance(silent, dict):
        return {}
    return {str(peer): remaining_ms for peer, remaining_ms in silent.items() if type(remaining_ms) is int}


def _note(stop: Op) -> Iterator[str]:
    """Yields one note with the remaining TCP backoff per port, if the op that stopped a fault reports any."""
    longest_ms: dict[str, int] = {}
    for host in stop.value.evidence or {}:
        for peer, remaining_ms in silences_ms(stop, host).items():
            port = peer.rpartition(":")[2]
            longest_ms[port] = max(remaining_ms, longest_ms.get(port, 0))
    if waits := [f"{longest_ms[port] / 1000:.1f} s on port {port}" for port in sorted(longest_ms)[:PORTS_MAX]]:
        yield (
            f"when {stop.f} {stop.value.fault} ended, TCP had backed off, "
            f"which delayed its next retry by up to {', '.join(waits)}"
        )
