"""Connections that stayed silent when the network was whole again: a cause of long elections that no fault shows.

>>> silence = Silence()
>>> silent = {"10.42.0.2:3888": 14_670, "10.42.0.3:2888": 17_680, "10.42.0.3:3888": 15_160}
>>> value = {"fault": "f1", "step": "stop", "evidence": {"n1": {"rules": 0, "silent_ms": silent}}}
>>> silence.look(Op(7, 45_000_000_000, "nemesis", "ok", "partition", value))
>>> print(*silence.notes)
when partition f1 ended, TCP had backed off: its next tries were up to 17.7 s away on port 2888, 15.2 s on port 3888
"""

from __future__ import annotations

from onethrone.checker.history.op import Op

NOTES_MAX = 20
PORTS_MAX = 10


class Silence:
    """Fed every op with which a fault ended, before its evidence is forgotten."""

    def __init__(self) -> None:
        self.notes: list[str] = []

    def look(self, op: Op) -> None:
        evidence = op.value.get("evidence") if isinstance(op.value, dict) else None
        if not isinstance(evidence, dict) or len(self.notes) >= NOTES_MAX:
            return
        longest: dict[str, int] = {}
        for shown in evidence.values():
            silent = shown.get("silent_ms") if type(shown) is dict else None
            if not isinstance(silent, dict):
                continue
            for peer, left_ms in silent.items():
                port = str(peer).rpartition(":")[2]
                if type(left_ms) is int and (port in longest or len(longest) < PORTS_MAX):
                    longest[port] = max(left_ms, longest.get(port, 0))
        if longest:
            waits = ", ".join(f"{left_ms / 1000:.1f} s on port {port}" for port, left_ms in sorted(longest.items()))
            self.notes.append(
                f"when {op.f} {op.value.get('fault')} ended, TCP had backed off: its next tries were up to "
                f"{waits.replace(' s on', ' s away on', 1)}"
            )
