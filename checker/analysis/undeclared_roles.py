"""Advice for results that a witness, a learner or a delayed replica would explain, if the user forgot to declare it.

The checker takes every member for a voter with up-to-date data, unless the `run` op says otherwise. So a correct
cluster with an undeclared learner can fail:

    n1 leads    n2 follows    n3 killed    n4 killed      2 of 4 voters are no quorum, but 2 of 3 are

Each function returns a sentence that names the system file's key, or None if the history rules that role out. The
advice never changes a verdict.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Final

from onethrone.checker.facts import values, writes
from onethrone.checker.facts.conditions import conditions
from onethrone.checker.facts.table import Table

VOTERS_MIN: Final = 3
"""A cluster with learners still has at least this many voters."""


def witness_advice(table: Table, refusing: Collection[str]) -> str | None:
    """Returns advice to declare as witnesses the `refusing` servers that never served a request, or None if all did."""
    served = {op.server for op in table.record.clients if op.type == "ok"}
    if not (hosts := [host for host in refusing if host not in served]):
        return None
    return f"If {hosts[0]} is a witness without data, add witnesses = {json.dumps(hosts)} to the system file"


def advice_on_stale_leader(table: Table, leader: str, since: int, until: int) -> str | None:
    """Returns advice to declare learners, if they could explain why a leader without a quorum did not step down.

    They could if it had a quorum at `since` without the unreachable members that never voted or led. Returns None
    otherwise, or if clients were writing but no write succeeded before `until`.
    """
    now = conditions(table, "sure").at(since)
    reached = now.within_reach(frozenset([leader]))
    suspects = _possible_learners(table, now.voters - reached)
    has_committed = any(since + table.run.client_timeout_ns < op.time < until for op in writes.acknowledgements(table))
    if writes.load(table) and not has_committed:  # a leader with a quorum would have gone on working
        return None
    return _learner_advice(suspects) if 2 * len(reached) > max(VOTERS_MIN, len(now.voters) - len(suspects)) else None


def advice_on_missing_leader(table: Table, healthy: Collection[str], time: int) -> str | None:
    """Returns advice to declare learners, if they could explain why the `healthy` members had no leader at `time`.

    They could if those members are no quorum without the ones that never voted or led. Returns None otherwise.
    """
    voters = conditions(table, "sure").at(time).voters
    suspects = _possible_learners(table, healthy)
    learners = min(len(suspects), len(voters) - VOTERS_MIN)
    return _learner_advice(suspects) if 2 * (len(healthy) - learners) <= len(voters) - learners else None


def _possible_learners(table: Table, hosts: Collection[str]) -> list[str]:
    """Returns those of `hosts` that never led, voted or asked for votes, unless the system reports its learners."""
    run = table.run
    if run.replication or run.words.zab or run.groups is not None:
        return []
    voted = {op.process for op in table.ops("state") if op.value.granted and op.value.granted.to != "nobody"}
    campaigned = {op.process for op in table.ops("state") if op.value.candidate_epoch is not None}
    return sorted(set(hosts) - voted - campaigned - set(table.hosts("leads")), key=run.sid)


def _learner_advice(suspects: list[str]) -> str | None:
    """Returns the advice for members that may be learners, or None if there are none."""
    if not suspects:
        return None
    example = json.dumps(suspects[-1:])
    return f"If {' or '.join(suspects)} does not vote, declare that in the system file, as in learners = {example}"


def delay_advice(table: Table, host: str) -> str | None:
    """Returns advice to declare a server as a delayed replica, if no read from it ever found a recent value.

    Returns None otherwise, or if its delay is already declared.
    """
    known, run = values.of(table), table.run
    ages_ns = (op.time - known.commits[op.value[0]].time for op in known.fresh if op.server == host)
    if host in run.delays_s or any(age_ns <= run.client_timeout_ns for age_ns in ages_ns):
        return None
    example = f'delayed_replicas = {{ {host} = "1h" }}'
    return f"If {host} lags on purpose, declare its delay in the system file, as in {example}"
