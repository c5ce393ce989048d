"""The harness's own records in a candidate's log, in words (`harness.systems.lease.candidate_on_host` writes them).

>>> in_words('onethrone> {"f": "act", "line": "ACT 17", "folded": 149, "since_ns": 100, "until_ns": 300}')
'ACT 17   (149 earlier ACT lines collapsed)'
>>> in_words('onethrone> {"exited": 1}'), in_words("the session is lost")
('(process exited with status 1)', 'the session is lost')
"""

from __future__ import annotations

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.plural import plural
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX


class _Record(msgspec.Struct):
    f: str = ""
    line: str = ""
    token: int | None = None
    folded: int = 0
    last: bool = False
    started: int | None = None
    exited: int | None = None
    probe: int | None = None
    output: str = ""


def in_words(line: str) -> str:
    """A line of a candidate's log as people read it.  The candidate's own lines stay as they are."""
    try:
        record = msgspec.json.decode(line.removeprefix(PREFIX), type=_Record) if line.startswith(PREFIX) else _Record()
    except JSON_ERRORS:
        return line
    if record.f == "act":
        printed = record.line or "ACT" + ("" if record.token is None else f" {record.token}")
        notes = [f"{plural(record.folded, 'earlier ACT line')} collapsed"] if record.folded else []
        notes += ["last in this series"] if record.last else []
        return f"{printed}   ({'; '.join(notes)})" if notes else printed
    events = {
        f"(Onethrone reads this as {record.f.upper()})": bool(record.f),
        f"(process started with PID {record.started})": record.started is not None,
        f"(process exited with status {record.exited})": record.exited is not None,
        f"(probe exited with status {record.probe}) {record.output}".strip(): record.probe is not None,
    }
    return next((text for text, happened in events.items() if happened), line)
