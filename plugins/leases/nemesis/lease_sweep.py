"""The sweep in a lease test (`nemesis.sweep`).

The leader is the lease holder, a follower is a waiting candidate, and the coordinators are the lock service.
The probe depends on the role:

*   After a fault on a candidate, all other candidates are killed, so that this one has to hold the lease. It is then
    restarted, and has to win the lease again.
*   After a fault on a server of the lock service, the holder is killed while that server is needed for a quorum. The
    server is then restarted.

The probe first waits until the leases and sessions from before the fault have expired. A candidate that works on a lost
session does no visible harm before then, and the probe's own faults would make the later takeover look legitimate.
"""

from __future__ import annotations

from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.pairs import COORDINATORS, FOLLOWER, LEADER
from onethrone.nemesis.scenarios import BRIEF
from onethrone.nemesis.script import DETECTED, Context, ScenarioScript, several
from onethrone.nemesis.sweep import TAKES_SERVER_OUT, Probe, SweepRules, aimed_templates
from onethrone.nemesis.targets import STORE_LEADER
from onethrone.plugins.leases.nemesis.lease_roles import CANDIDATE_TEMPLATES, LOSE_REPLIES, OUTLASTS_LEASE, roles_in
from onethrone.plugins.leases.nemesis.view import CANDIDATES, WAITING, WORKING

PROBE_LEASES, PROBE_EXTRA_S = 7, 2.0
"""About how long a probe takes with its fault: in leases, plus seconds for restarts."""


class LeaseSweep(SweepRules):
    """The roles and the probe of the sweep in a lease test."""

    def fault_types(self, context: Context) -> list[str]:
        return [*context.independent_fault_types, *context.supporting]

    def target(self, context: Context, role: str) -> str | None:
        if role == COORDINATORS:
            return STORE_LEADER if roles_in(context).stores else None
        return WORKING if role == LEADER else WAITING

    def faults(self, script: ScenarioScript, probe: Probe) -> list[FaultTemplate]:
        roles, target = roles_in(script.context), self.target(script.context, probe.role)
        if not (target and script.available([probe.fault_type], target)):
            return []
        if own := [each for each in CANDIDATE_TEMPLATES if (each.type, each.targets) == (probe.fault_type, target)]:
            return own
        # The lease's roles say which fault types suit each host, so the templates need not rule out any.
        usable = aimed_templates(probe._replace(role=LEADER), target)
        # Any shape but "deaf" needs firewall rules on the protected hosts too.
        shapes = ("", "deaf") if roles.has_protected_hosts else ("", "isolate", "deaf", "mute")
        return [template for template in usable if template.shape in shapes]

    def probe_s(self, context: Context) -> float:
        return PROBE_LEASES * context.timeout_s + PROBE_EXTRA_S

    def hold_and_heal(self, script: ScenarioScript, probe: Probe, fault: str) -> None:
        if (probe.fault_type, probe.role) == (LOSE_REPLIES, FOLLOWER):
            # A waiting candidate asks for the lock only once, so it has to start anew to lose that reply.
            restart = self.take_out(script, FOLLOWER, fault)
            script.sleep(BRIEF)
            script.stop(restart)
            script.sleep(seconds=PROBE_EXTRA_S)
        if FAULT_TYPES[probe.fault_type].effect in TAKES_SERVER_OUT:
            script.sleep(DETECTED)  # until a lease or a session has expired, even if its owner has not noticed
            script.converge()
        else:
            script.sleep(OUTLASTS_LEASE)  # a degraded holder may keep its lease, so there is no failover to wait for
        script.stop(fault)
        script.sleep(DETECTED)  # until the sessions from before the fault have expired

    def force_failover(self, script: ScenarioScript, probe: Probe, affected: str) -> None:
        if probe.role != COORDINATORS:
            self.take_out(script, FOLLOWER, f"{CANDIDATES} except {affected}")
            return
        roles = roles_in(script.context)
        # The replicas of a database do not vote, and its failover would only lose the lock by design.
        if (minority := (roles.stores - 1) // 2) and not roles.store_detect_s:
            self.take_out(script, COORDINATORS, several(minority, f"voter except {affected}"))
        self.take_out(script, LEADER, WORKING)
