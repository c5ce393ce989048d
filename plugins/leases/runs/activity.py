"""Makes a run a lease test (`harness.runs.activity`)."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.model.schema import RunOp
from onethrone.harness import Text
from onethrone.harness.runs.activity import Activity, ActivityContext
from onethrone.plugins.leases.checker.failover import describe_unenforced
from onethrone.plugins.leases.runs import lock_owners
from onethrone.plugins.leases.runs.rules import LeaseRules
from onethrone.plugins.leases.runs.session_locks import SessionLockWatch
from onethrone.plugins.leases.systems.parts import terms_of
from onethrone.plugins.leases.systems.system import LeaseSystem
from onethrone.systems import System


class LeaseActivity(Activity):
    """Supplies `LeaseRules`, which start the candidates and track their work."""

    _session_locks: SessionLockWatch | None = None

    @classmethod
    def election_rules(cls, system: System) -> LeaseRules | None:
        """Returns the rules for the system's lease, if it has one."""
        terms = terms_of(system.profile())
        return LeaseRules(system, terms) if terms else None

    def notices(self, run: RunOp, *, is_live: bool) -> Iterator[Text]:
        """Yields a remark if the failover deadline is not enforced."""
        if remark := describe_unenforced(run):
            yield remark

    def start(self, context: ActivityContext) -> None:
        """Starts to ask the lock service which kind of lock the candidates use, if it has several kinds."""
        if isinstance(self.system, LeaseSystem) and self.system.store.table.session_locks:
            self._session_locks = SessionLockWatch(context, self.system.store)
            self._session_locks.start()

    def finish(self, context: ActivityContext, *, is_complete: bool) -> None:
        if isinstance(self.system, LeaseSystem) and is_complete:
            lock_owners.settle(context.deployment, self.system)
        if self._session_locks:
            self._session_locks.finish()
