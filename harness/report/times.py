"""How the report writes times.  `static/words.js` does the same in the browser."""

from __future__ import annotations

_MS = 1_000_000
_S = 1_000 * _MS


def clock(ns: int | None) -> str:
    """When, since the run began: `9.350 s`, or `12:09.350` from the first minute on."""
    if ns is None:
        return "–"
    if abs(ns) < 60 * _S:
        return f"{ns / _S:.3f} s"
    minutes, rest = divmod((ns + _MS // 2) // _MS, 60_000)
    hours, minutes = divmod(minutes, 60)
    tail = f"{minutes:02}:{rest / 1000:06.3f}" if hours else f"{minutes}:{rest / 1000:06.3f}"
    return f"{hours}:{tail}" if hours else tail


def lasting(ns: int | None) -> str:
    """How long: `412 ms`, `3.21 s`, `2 min 5 s`, `1 h 2 min`."""
    if ns is None:
        return "–"
    if ns < _S:
        return f"{ns / _MS:.0f} ms"
    if ns < 60 * _S:
        return f"{ns / _S:.2f} s"
    seconds = (ns + _S // 2) // _S
    if seconds < 3600:
        return f"{seconds // 60} min {seconds % 60} s"
    return f"{seconds // 3600} h {seconds % 3600 // 60} min"
