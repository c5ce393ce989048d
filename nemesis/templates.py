"""The templates of all kinds of fault (`nemesis.fault_types`), and how a storm draws faults from them."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator, Sequence
from typing import TypeVar

from onethrone.nemesis.fault_types.interface import Fault, FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.schedule import with_scaled_params
from onethrone.nemesis.targets import STORE, role_of

T = TypeVar("T")

TEMPLATE_DETECT_S = 1.5
"""The timeout for which kinds draw their parameters."""
SHAPES_OF_ONE = ("isolate", "deaf", "mute")
"""The shapes that concern only their targets, and so suit whichever server reports an event."""


def deposing() -> list[FaultTemplate]:
    """Those that surely depose the leader, if they last longer than `detect_s`."""
    return [template for fault_type in FAULT_TYPES.values() for template in fault_type.deposing]


def others() -> list[FaultTemplate]:
    """Those that may hit anybody."""
    return [template for fault_type in FAULT_TYPES.values() for template in fault_type.others]


def permanent() -> list[FaultTemplate]:
    """Those that separate a server so cleanly that the majority without it is healthy."""
    return [template for fault_type in FAULT_TYPES.values() for template in fault_type.permanent]


def alone() -> list[FaultTemplate]:
    """Those that damage a server permanently."""
    return [template for fault_type in FAULT_TYPES.values() for template in fault_type.alone]


def with_coordinators(usual: Sequence[FaultTemplate], servers: int, coordinators: int) -> list[FaultTemplate]:
    """These templates for so many servers, with so many deciders on hosts of their own.

    What hits a follower also hits a decider, and what hits all links of the leader also hits only those to the
    deciders.  A service gets no fault for which it would have to be prepared.
    """
    more = [one._replace(targets="voter") for one in usual if one.targets == "follower"]
    more += [one._replace(shape=FROM_STORE) for one in usual if (one.targets, one.shape) == ("leader", "isolate")]

    def is_possible(template: FaultTemplate) -> bool:
        fault_type = FAULT_TYPES[template.type]
        if role_of(template.targets) != STORE and template.shape != FROM_STORE:
            return servers + coordinators >= 3 or template.shape not in ("bridge", "majorities-ring")
        is_plain = fault_type.hits_services and not any(backend.is_prepared for backend in fault_type.backends)
        return is_plain and coordinators >= (3 if template.targets == "minority" else 1)

    return list(filter(is_possible, [*usual, *more]))


def fault_of(rng: random.Random, template: FaultTemplate, timeout_s: float, for_s: float | None = None) -> Fault:
    """A fault at time 0, with its parameters in milliseconds scaled to a system that has this timeout."""
    params = FAULT_TYPES[template.type].pick_params(rng, template.variant)
    fault = Fault("", template.type, 0.0, for_s and round(for_s, 3), template.targets, template.shape, params)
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


def pool(
    rng: random.Random, templates: Sequence[FaultTemplate], fault_types: Collection[str]
) -> Iterator[FaultTemplate]:
    """The templates of these kinds without end.  The kinds take turns, and so do the templates of each."""
    by_type = ([template for template in templates if template.type == fault_type] for fault_type in fault_types)
    return map(next, shuffles(rng, [shuffles(rng, own) for own in by_type if own]))
