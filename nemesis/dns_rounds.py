"""Draws faults of names, each with the fault that makes servers look names up.

The model.  A server looks a name up when it connects, and connections last.  So a wrong name alone shows nothing, and a
storm never puts one into a burst.  It has a *paired round* instead: the fault of names, and a *partner* within it.

    dns on a follower     |--------------------------------|
    kill of that server      |------|  it starts, and looks up its peers

The rules:

1.  A `Pairing` says who asks, whose names are wrong, and what the partner does to whom.  Without a usable kind for
    the partner, the fault of names comes alone.
2.  The fault of names outlasts its partner by the time that a server needs to come back.
3.  A move restarts its hosts, so it needs no partner.  If it has one, that begins once they are back.
4.  An answer can cost time after its fault, until lookups have timed out and caches have expired.  A storm leaves
    out the answers that may cost too much of its time.

>>> rounds = DnsRounds(random.Random(1), SERVERS[:1], lambda fault_type, target: True, unit_s=2.0, back_s=3.0)
>>> [(fault.type, fault.at_s, fault.for_s, fault.targets) for fault in rounds.next()]
[('dns', 0.0, 4.2, 'follower'), ('kill', 0.2, 1.0, '@paired1')]
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from onethrone.nemesis.fault_types.dns import ANSWERS, STALE, Dns
from onethrone.nemesis.fault_types.interface import Fault, Params
from onethrone.nemesis.fault_types.new_address import LATE_S, SWAP, NewAddress
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.targets import STORE, STORE_LEADER, WAITING, WORKING

DNS, MOVE = Dns.name, NewAddress.name
DNS_FAULT_TYPES = (DNS, MOVE)

SAME = "@"
"""As the target of a partner: the host that asks."""
RESTART, PARTITION = ("kill", "stop"), ("partition", "refuse")
LEAD, RESTART_LENGTH, PARTITION_LENGTH = 0.1, 0.5, 1.3
"""How long before its partner a name is wrong, and how long the partner lasts, in units of failure detection."""
COST_MAX = 1 / 3
"""The greatest share of a run's time that one answer may cost after its fault."""


class Pairing(NamedTuple):
    """A fault of names on `targets`, with these `params`; and a fault of one of the `partners` on `victim`."""

    type: str
    targets: str
    params: Params = {}  # noqa: RUF012 - never changed
    partners: tuple[str, ...] = ()
    victim: str = SAME


SERVERS = (
    Pairing(DNS, "follower", {}, RESTART),
    Pairing(DNS, "leader", {}, RESTART),
    Pairing(DNS, "follower", {}, PARTITION),
    Pairing(DNS, "leader", {}, PARTITION),
    Pairing(DNS, "followers", {"names": "leader"}, RESTART, "leader"),
    Pairing(DNS, "all", {}, RESTART + PARTITION, "leader"),
    Pairing(MOVE, "leader"),
    Pairing(MOVE, "follower"),
    Pairing(MOVE, "follower", {"address": SWAP}, RESTART, "leader"),
)
LEASES = (
    Pairing(DNS, WORKING, {"names": STORE}, PARTITION),
    Pairing(DNS, WAITING, {"names": STORE}, RESTART),
    Pairing(DNS, "candidates", {"names": STORE}, RESTART, STORE_LEADER),
    Pairing(MOVE, STORE_LEADER),
    Pairing(MOVE, WORKING),
)


def affordable(costs_s: Mapping[str, float], duration_s: float) -> list[str]:
    """The answers that rule 4 allows in a run of this length.  `costs_s` has the allowance after each."""
    return [answer for answer in ANSWERS if costs_s.get(answer, 0.0) <= COST_MAX * duration_s]


class DnsRounds:
    """Draws paired rounds.  The kinds of names take turns.

    Args:
        rng: The source of all choices.
        pairings: `SERVERS` or `LEASES`.
        allows: Whether a kind may hit a target.
        unit_s: How long a failure takes to be noticed.
        back_s: About how long a server takes to come back.
        answers: Those that lookups may get.  A move counts as a stale one.
    """

    def __init__(
        self,
        rng: random.Random,
        pairings: Sequence[Pairing],
        allows: Callable[[str, str], bool],
        unit_s: float,
        back_s: float,
        answers: Collection[str] = ANSWERS,
    ) -> None:
        self._rng, self._allows, self._unit_s, self._back_s = rng, allows, unit_s, back_s
        self._answers = list(answers)
        usable = [one for one in pairings if allows(one.type, one.targets) and answers]
        usable = [one for one in usable if one.type == DNS or STALE in answers]
        by_type = [
            [one for one in usable if one.type == fault_type]
            for fault_type in rng.sample(DNS_FAULT_TYPES, len(DNS_FAULT_TYPES))
        ]
        self._turns = itertools.cycle(filter(None, by_type))
        self._ids = (f"paired{number}" for number in itertools.count(1))

    def next(self) -> list[Fault]:
        """The faults of the next round, timed from its beginning; none if no kind of names is usable."""
        if not (pairings := next(self._turns, None)):
            return []
        pairing = self._rng.choice([one for one in pairings if self._partners(one) or not one.partners] or pairings)
        own_id, is_move, partners = next(self._ids), pairing.type == MOVE, self._partners(pairing)
        down_s = RESTART_LENGTH * self._unit_s if is_move else 0.0
        faults, end_s = [], down_s
        if partners:
            fault_type = self._rng.choice(partners)
            at_s = down_s + self._back_s if is_move else LEAD * self._unit_s
            is_brief = fault_type in RESTART and pairing.victim == SAME
            for_s = (RESTART_LENGTH if is_brief else PARTITION_LENGTH) * self._unit_s
            targets, shape = (
                pairing.victim.replace(SAME, SAME + own_id),
                "isolate" if FAULT_TYPES[fault_type].shaped else "",
            )
            faults, end_s = [Fault("", fault_type, round(at_s, 3), round(for_s, 3), targets, shape)], at_s + for_s
        if not is_move or (not partners and self._rng.random() < 0.5):
            end_s += self._back_s
        params = {LATE_S: round(end_s - down_s, 3)} if is_move else self._answer()
        return [
            Fault(own_id, pairing.type, 0.0, round(end_s, 3), pairing.targets, "", pairing.params | params),
            *faults,
        ]

    def _partners(self, pairing: Pairing) -> list[str]:
        victim = pairing.targets if pairing.victim == SAME else pairing.victim
        return [fault_type for fault_type in pairing.partners if self._allows(fault_type, victim)]

    def _answer(self) -> Params:
        return FAULT_TYPES[DNS].pick_params(self._rng, self._rng.choice(self._answers))
