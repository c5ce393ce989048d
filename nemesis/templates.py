"""The templates of all kinds of fault (`nemesis.kinds`), and how a storm draws faults from them."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator, Sequence
from typing import TypeVar

from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.kinds.interface import Fault, FaultTemplate
from onethrone.nemesis.schedule import with_scaled_params
from onethrone.nemesis.targets import STORE, role_of

T = TypeVar("T")

TEMPLATE_DETECT_S = 1.5
"""The timeout for which kinds draw their parameters."""
SHAPES_OF_ONE = ("isolate", "deaf", "mute")
"""The shapes that concern only their targets, and so suit whichever server reports an event."""


def deposing() -> list[FaultTemplate]:
    """Those that surely depose the leader, if they last longer than `detect_s`."""
    return [template for kind in KINDS.values() for template in kind.deposing]


def others() -> list[FaultTemplate]:
    """Those that may hit anybody."""
    return [template for kind in KINDS.values() for template in kind.others]


def permanent() -> list[FaultTemplate]:
    """Those that separate a server so cleanly that the majority without it is healthy."""
    return [template for kind in KINDS.values() for template in kind.permanent]


def alone() -> list[FaultTemplate]:
    """Those that damage a server permanently."""
    return [template for kind in KINDS.values() for template in kind.alone]


def with_deciders(usual: Sequence[FaultTemplate], servers: int, deciders: int) -> list[FaultTemplate]:
    """These templates for so many servers, with so many deciders on hosts of their own.

    What hits a follower also hits a decider, and what hits all links of the leader also hits only those to the
    deciders.  A service gets no fault for which it would have to be prepared.
    """
    more = [one._replace(targets="voter") for one in usual if one.targets == "follower"]
    more += [one._replace(shape=FROM_STORE) for one in usual if (one.targets, one.shape) == ("leader", "isolate")]

    def is_possible(template: FaultTemplate) -> bool:
        kind = KINDS[template.kind]
        if role_of(template.targets) != STORE and template.shape != FROM_STORE:
            return servers + deciders >= 3 or template.shape not in ("bridge", "majorities-ring")
        is_plain = kind.hits_services and not any(backend.is_prepared for backend in kind.backends)
        return is_plain and deciders >= (3 if template.targets == "minority" else 1)

    return list(filter(is_possible, [*usual, *more]))


def fault_of(rng: random.Random, template: FaultTemplate, timeout_s: float, for_s: float | None = None) -> Fault:
    """A fault at time 0, with its parameters in milliseconds scaled to a system that has this timeout."""
    params = KINDS[template.kind].draw(rng, template.variant)
    fault = Fault("", template.kind, 0.0, for_s and round(for_s, 3), template.targets, template.shape, params)
    return sized(fault, timeout_s)


def sized(fault: Fault, timeout_s: float) -> Fault:
    """A drawn fault, with its parameters in milliseconds scaled to a system that has this timeout.

    >>> sized(Fault("f1", "reorder", 0, params={"percent": 5, "delay_ms": 100}), 15).params
    {'percent': 5, 'delay_ms': 1000}
    """
    return with_scaled_params(fault, timeout_s / TEMPLATE_DETECT_S)


def shuffles(rng: random.Random, items: Sequence[T]) -> Iterator[T]:
    """The items without end, each once before any comes twice.  Nothing if there are none."""
    while items:
        yield from rng.sample(items, len(items))


def pool(rng: random.Random, templates: Sequence[FaultTemplate], kinds: Collection[str]) -> Iterator[FaultTemplate]:
    """The templates of these kinds without end.  The kinds take turns, and so do the templates of each."""
    by_kind = ([template for template in templates if template.kind == kind] for kind in kinds)
    return map(next, shuffles(rng, [shuffles(rng, own) for own in by_kind if own]))
