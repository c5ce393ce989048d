"""The wording of each cause of a leader change. Logs name no faults, so it says what the servers observed."""

from __future__ import annotations

from onethrone.harness.report.changes.record import Cause

CLAUSES: dict[Cause, str] = {
    "start": "the servers were starting",
    "stopped": "{old} was shut down",
    "crashed": "{old} crashed or was killed: it restarted, and Onethrone found no shutdown before that",
    "paused": "{old} stalled{stall}",
    "disk-slow": "{witness} was blocked on disk I/O{stall}",
    "disk-full": "{witness} could not write: its disk was full",
    "disk-failed": "{witness}'s disk failed",
    "bad-certificate": "{witness} logged that a certificate was rejected",
    "failed": "{witness} failed with an error",
    "transferred": "{old} transferred its leadership",
    "refused": "the lock service denied {old} access",
    "store-lost": "{old} lost contact with the lock service",
    "store-slow": "{old}'s request to the lock service timed out",
    "store-error": "{old} got an error from the lock service",
    "lock-lost": "{old} believed that it no longer held the lock",
    "lost-quorum": "{old} lost its quorum",
    "deposed": "{old} stepped down after seeing a higher {epoch}",
    "resigned": "{old} stepped down",
    "disconnected": "connections to {old} were closed or refused",
    "unresolved": "{witness} could not resolve the address of {peer}",
    "silent": "{old} did not respond in time",
    "unreachable": "{witness} lost contact with {old}",
    "unknown": "{witness} stopped following {old}, but Onethrone could not tell why",
}
"""`old` is the old leader, and `witness` is the server that logged the evidence about its `peer`."""
