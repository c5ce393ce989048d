"""The plan's `[traffic]` table."""

import msgspec

from onethrone.harness.plan.keys import PlanPart


class TrafficSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    limit: int = 5000


class TrafficPart(PlanPart, frozen=True):
    traffic: TrafficSettings = TrafficSettings()
