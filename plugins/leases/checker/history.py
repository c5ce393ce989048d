"""Lists what this plug-in adds to a history (`checker.model.extensions`)."""

from __future__ import annotations

from onethrone.checker.facts.sources import FactSource
from onethrone.checker.live.recovery_conditions import (
    RecoveryRule,
)
from onethrone.checker.model.extensions import HistoryExtension, RunKeys
from onethrone.checker.model.op_types import OpType
from onethrone.plugins.leases.checker import candidates, gaps, watch
from onethrone.plugins.leases.checker.ops import SESSION_LOCKS, Lead, LockOwners, Want, WorkReport, check_sender
from onethrone.plugins.leases.checker.run_part import LeaseRunPart

EXTENSIONS: tuple[HistoryExtension, ...] = (
    RunKeys(LeaseRunPart),
    OpType("act", WorkReport, "host", check_sender),
    OpType("lead", Lead, "host", check_sender),
    OpType("want", Want, "host", check_sender),
    OpType("locks", LockOwners, "host"),
    SESSION_LOCKS,
    FactSource(candidates.facts),
    *gaps.RULES,
    RecoveryRule(watch.LeaseDelays),
)
