"""Notes on connections that TCP's retransmission backoff kept silent after a partition had ended.

Such a connection can prolong an election although no fault is active (RFC 6298, section 5).

>>> backoff = BackoffNotes()
>>> silent = {"10.42.0.2:3888": 14_670, "10.42.0.3:2888": 17_680, "10.42.0.3:3888": 15_160}
>>> value = {"fault": "f1", "step": "stop", "evidence": {"n1": {"rules": 0, "silent_ms": silent}}}
>>> backoff.feed(Op(7, 45_000_000_000, "nemesis", "ok", "partition", value))
>>> print(*backoff.notes)
when partition f1 ended, TCP had backed off: its next retries were up to 17.7 s away on port 2888, 15.2 s on port 3888
"""

from __future__ import annotations

from onethrone.checker.history.op import Op

NOTES_MAX = 20
PORTS_MAX = 10


class BackoffNotes:
    """Collects a note for each fault that left connections in backoff."""

    def __init__(self) -> None:
        self.notes: list[str] = []

    def feed(self, op: Op) -> None:
        """Reads `silent_ms` from the evidence of a nemesis `ok`.  Call it before parsing, which drops the evidence."""
        evidence = op.value.get("evidence") if isinstance(op.value, dict) else None
        if not isinstance(evidence, dict) or len(self.notes) >= NOTES_MAX:
            return
        longest: dict[str, int] = {}
        for host_evidence in evidence.values():
            silent = host_evidence.get("silent_ms") if type(host_evidence) is dict else None
            if not isinstance(silent, dict):
                continue
            for peer, remaining_ms in silent.items():
                port = str(peer).rpartition(":")[2]
                if type(remaining_ms) is int and (port in longest or len(longest) < PORTS_MAX):
                    longest[port] = max(remaining_ms, longest.get(port, 0))
        if longest:
            waits = ", ".join(
                f"{remaining_ms / 1000:.1f} s on port {port}" for port, remaining_ms in sorted(longest.items())
            )
            self.notes.append(
                f"when {op.f} {op.value.get('fault')} ended, TCP had backed off: its next retries were up to "
                f"{waits.replace(' s on', ' s away on', 1)}"
            )
