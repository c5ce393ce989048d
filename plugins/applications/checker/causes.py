"""Says who is responsible for an application's long outage, and what usually fixes it.

The history shows an application only from the outside. So the advice follows from the situation in which it stayed
down, and from its most common error:

    the old primary answers, but is read-only    drop connections after a read-only error
    a server or proxy has a new address          do not cache DNS answers
    the old primary is silent                    set a socket timeout or TCP keepalive
    a proxy was restarted                        reconnect
    the old primary is down                      look the primary up again

The application is responsible only if it talks to the cluster directly, or if the automatic client got through the same
proxy at the same time.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from onethrone.checker.deadlines.comparison import GapPiece
from onethrone.checker.facts import writes
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.text.plural import join_with_and
from onethrone.plugins.applications.checker import recovery_rules as rules
from onethrone.plugins.applications.checker.outages import Outage
from onethrone.plugins.applications.checker.recovery_rules import TestedApplication
from onethrone.plugins.applications.checker.run_part import applications_of

_READ_ONLY: Final = re.compile(r"(?i)read.?only|not.?(writable.?)?(primary|master|leader)|during recovery")
_TIMEOUT: Final = re.compile(r"(?i)time[d ]*out|no (answer|response)")


class Responsibility(NamedTuple):
    """What the history shows about who is responsible for an outage."""

    evidence: str
    """A sentence without a period."""
    is_application: bool = False
    """Whether it proves that the application is responsible."""
    suspect: str = ""
    """The proxy or the coordinators through which the automatic client could not write either, if any."""


def blame(table: Table, application: TestedApplication, wait: GapPiece) -> Responsibility:
    """Returns who is responsible for a wait in which one of the user's applications missed its deadline.

    The result has a sentence of evidence, based on whether Onethrone's own clients could write at that time. It points
    to the application, to its proxy or coordinators, or to nobody if the history does not tell.
    """
    name, used, automatic = application.via, rules.proxies(table, application), rules.automatic_client(table)
    if applications_of(table.run)[name].behind_service:
        others = "a Service" if writes.acknowledgements(table) else "a Service or the cluster"
        return Responsibility(f"The history does not show whether the cause is in {name}, or in {others}")
    if automatic and rules.route(table, automatic) <= rules.route(table, application):
        gaps = Intervals((outage.since, outage.until) for outage in rules.outages_of(table, automatic))
        has_worked = any(op.via and op.time < wait.since for op in writes.acknowledgements(table))
        if has_worked and 2 * (gaps & wait.counted).length_ns > wait.counted.length_ns:
            through = automatic.via
            evidence = f"Onethrone's own client could not write through {through} either, so {name} may not be at fault"
            return Responsibility(evidence, suspect=through)
        if has_worked and used <= rules.proxies(table, automatic):
            evidence = f"{name} is responsible: Onethrone's own client could write through {automatic.via} at that time"
            return Responsibility(evidence, is_application=True)
    if used:
        names = join_with_and(sorted(table.run.services[host].name or host for host in used))
        return Responsibility(f"The history does not show whether the cause is in {name} or in {names}")
    if table.run.workload or not writes.acknowledgements(table) or application.host in table.run.ensemble:
        return Responsibility(f"The history does not show whether the cause is in {name} or in the cluster")
    return Responsibility(
        f"{name} is responsible: Onethrone's own clients could write at that time", is_application=True
    )


def advice(table: Table, outage: Outage, wait: GapPiece, error: str) -> str:
    """Returns what usually fixes an application that missed its deadline in this situation, without a period.

    `error` is its most common error during the wait, or "" if its requests only hung.
    """
    leader, since, until = table.run.words.leader, outage.since - rules.ROLE_LAG_NS, wait.overdue_at
    faults = [fault for fault in table.faults if fault.since < until and since < fault.until]
    read_only = (
        f"An old {leader} that is read-only keeps its connections open. "
        f"Close all pooled connections after a read-only error, and look the {leader} up again"
    )
    if any(entry.behind_service for entry in applications_of(table.run).values()):
        read_only = f"Check that the Service for writes selects only the current {leader}. {read_only}"
    if _READ_ONLY.search(error):
        return read_only
    # A client may need the new address only after a later fault of the same scenario.
    scenarios = {fault.value.scenario for fault in faults} - {""}
    faults += [fault for fault in table.faults if fault.value.scenario in scenarios and fault.since < until]
    if any(op.value.moved for fault in faults for op in fault.ops):
        return "An address has changed. Resolve host names again for each new connection, and do not cache DNS answers"
    is_hanging = not error or _TIMEOUT.search(error)
    is_still_silent = bool(rules.silent_faults(table, until, until + 1))
    if is_still_silent or (is_hanging and rules.silent_faults(table, since, until)):
        return (
            f"A {leader} that goes silent never closes its connections. "
            "Set a connect timeout, and a socket timeout or TCP keepalive, so that the client gives up on it"
        )
    old_leaders = rules.old_leaders(table, outage.since, until)
    if not old_leaders:
        return "Reconnect after a connection has failed, and return or replace pooled connections after every error"
    if all(until in table.when("follows", of=host).may for host in old_leaders) and not is_hanging:
        return read_only
    return f"Look the {leader} up again whenever a connection fails, and do not limit the number of attempts"
