"""Makes Onethrone's own records in a candidate's log readable. `plugins.leases.systems.candidate_on_host` writes them.

>>> readable_line('onethrone> {"f": "act", "line": "ACT 17", "folded": 149, "since_ns": 100, "until_ns": 300}')
'ACT 17   (149 earlier ACT lines collapsed)'
>>> readable_line('onethrone> {"exited": 1}'), readable_line("the session is lost")
('(process exited with status 1)', 'the session is lost')
"""

from __future__ import annotations

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.text.plural import plural
from onethrone.plugins.system_files.commands_on_host import PREFIX


class _Record(msgspec.Struct):
    """One JSON record that Onethrone wrote into a candidate's log: a marker line, a start, an exit or a probe."""

    f: str = ""
    line: str = ""
    token: int | None = None
    folded: int = 0
    last: bool = False
    started: int | None = None
    exited: int | None = None
    probe: int | None = None
    output: str = ""


def readable_line(line: str) -> str:
    """Returns readable text for one of Onethrone's records in a candidate's log. Other lines are unchanged."""
    try:
        record = msgspec.json.decode(line.removeprefix(PREFIX), type=_Record) if line.startswith(PREFIX) else _Record()
    except JSON_ERRORS:
        return line
    return _describe_record(record) or line


def _describe_record(record: _Record) -> str | None:
    """Returns the record as readable text, or None if it has no field that this version knows."""
    if record.f == "act":
        printed = record.line or "ACT" + ("" if record.token is None else f" {record.token}")
        notes = [f"{plural(record.folded, 'earlier ACT line')} collapsed"] if record.folded else []
        if record.last:
            notes.append("last in this series")
        return f"{printed}   ({'; '.join(notes)})" if notes else printed
    if record.f:
        return f"(Onethrone recorded {record.f.upper()})"
    if record.started is not None:
        return f"(process started with PID {record.started})"
    if record.exited is not None:
        return f"(process exited with status {record.exited})"
    if record.probe is not None:
        return f"(probe exited with status {record.probe}) {record.output}".strip()
    return None
