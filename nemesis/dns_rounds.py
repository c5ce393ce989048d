"""Generates DNS faults, each paired with a fault that makes servers look up names.

A server looks up a name only when it connects, and connections are long-lived, so a DNS fault alone shows nothing. DNS
faults therefore never appear among the other random faults. Each gets a *paired round*, with a *partner* fault inside:

    dns on a follower     |--------------------------------|
    kill of that server      |------|  it restarts, and looks up its peers

The rules:

1.  A `Pairing` says whose lookups are affected, for which names, and what the partner does to which server. If no fault
    type is available for the partner, the DNS fault runs alone.
2.  The DNS fault outlasts its partner by the time that a server needs to rejoin.
3.  An address change restarts its hosts, so it needs no partner. If it has one, that starts after they have rejoined.
4.  A wrong answer can delay recovery after its fault ends, until lookups time out and caches expire. Answers that could
    use up too much of the run's time are left out.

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
from onethrone.nemesis.fault_types.interface import FaultSpec, Params
from onethrone.nemesis.fault_types.new_address import LATE_S, SWAP, NewAddress
from onethrone.nemesis.faults import FAULT_TYPES

DNS, MOVE = Dns.name, NewAddress.name
DNS_FAULT_TYPES = (DNS, MOVE)

SAME = "@"
"""As a partner's target, this means the host that the DNS fault targets."""
RESTART, PARTITION = ("kill", "stop"), ("partition", "refuse")
LEAD, RESTART_LENGTH, PARTITION_LENGTH = 0.1, 0.5, 1.3
"""The DNS fault's head start on its partner, and the partner's durations, in failure detection timeouts."""
COST_MAX = 1 / 3
"""The largest fraction of a run that recovering from one wrong DNS answer may take."""


class Pairing(NamedTuple):
    """A DNS fault or address change on `targets`, paired with a fault of one of the `partners` types on `victim`."""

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


def affordable(costs_s: Mapping[str, float], duration_s: float) -> list[str]:
    """Returns the DNS answers whose recovery time (`costs_s`) is at most a third of a run of `duration_s`."""
    return [answer for answer in ANSWERS if costs_s.get(answer, 0.0) <= COST_MAX * duration_s]


class DnsRounds:
    """Generates paired rounds, alternating between DNS faults and address changes.

    Args:
        rng: The source of all random choices.
        pairings: The pairings to pick from, such as `SERVERS`.
        allows: A function that says whether a fault type may be used on a target.
        unit_s: How long the cluster takes to detect a failure.
        back_s: About how long a server takes to rejoin.
        answers: The DNS answers to use. An address change counts as a stale answer.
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
        usable = [pairing for pairing in pairings if allows(pairing.type, pairing.targets) and answers]
        usable = [pairing for pairing in usable if pairing.type == DNS or STALE in answers]
        by_type = [
            [pairing for pairing in usable if pairing.type == fault_type]
            for fault_type in rng.sample(DNS_FAULT_TYPES, len(DNS_FAULT_TYPES))
        ]
        self._turns = itertools.cycle(filter(None, by_type))
        self._ids = (f"paired{number}" for number in itertools.count(1))

    def next(self) -> list[FaultSpec]:
        """Returns the faults of the next round, timed from its start, or [] if no DNS fault type is usable."""
        if not (pairings := next(self._turns, None)):
            return []
        complete = [pairing for pairing in pairings if self._partners(pairing) or not pairing.partners]
        pairing = self._rng.choice(complete or pairings)
        own_id, is_move, partners = next(self._ids), pairing.type == MOVE, self._partners(pairing)
        down_s = RESTART_LENGTH * self._unit_s if is_move else 0.0
        faults, end_s = [], down_s
        if partners:
            fault_type = self._rng.choice(partners)
            at_s = down_s + self._back_s if is_move else LEAD * self._unit_s
            is_brief = fault_type in RESTART and pairing.victim == SAME
            for_s = (RESTART_LENGTH if is_brief else PARTITION_LENGTH) * self._unit_s
            targets = pairing.victim.replace(SAME, SAME + own_id)
            shape = "isolate" if FAULT_TYPES[fault_type].shaped else ""
            faults, end_s = [FaultSpec("", fault_type, round(at_s, 3), round(for_s, 3), targets, shape)], at_s + for_s
        if not is_move or (not partners and self._rng.random() < 0.5):
            end_s += self._back_s
        params = {LATE_S: round(end_s - down_s, 3)} if is_move else self._answer()
        return [
            FaultSpec(own_id, pairing.type, 0.0, round(end_s, 3), pairing.targets, "", pairing.params | params),
            *faults,
        ]

    def _partners(self, pairing: Pairing) -> list[str]:
        """Returns the pairing's partner fault types that may be used on its victim."""
        victim = pairing.targets if pairing.victim == SAME else pairing.victim
        return [fault_type for fault_type in pairing.partners if self._allows(fault_type, victim)]

    def _answer(self) -> Params:
        """Returns the parameters of a `dns` fault with a random answer."""
        return FAULT_TYPES[DNS].pick_params(self._rng, self._rng.choice(self._answers))
