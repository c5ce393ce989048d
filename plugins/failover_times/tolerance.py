"""Finds how large a fault a system tolerates, by a binary search over the fault's size whose answers may be random.

A *probe* is a round whose fault has a size, such as the length of a pause. It answers two questions: did the leader
change, and did writes stop? Election timeouts are random, so the same size may give both answers. Each question
therefore has a `Bracket` with two gaps, which coincide as long as no answers contradict each other:

    size         250     500     710     840     1000    1400    2000
    answers      no      no      no      yes     no      yes     yes
                                 |<-gap->|       |<-gap->|
                                 safe    first_failed    fatal
                                                 last_safe

The rules:

1.  The search begins with two sizes based on the system's timeout.
2.  While a gap has only one end, the next size is a factor of `STRIDE` beyond that end, within the `Scale`.
3.  A gap is then halved on a logarithmic scale, until its ends differ by at most a factor of `PRECISION`.
4.  The sizes `safe` and `fatal` are then repeated. An answer that contradicts them opens a gap again.
5.  The next sizes depend only on the probes so far, so a search can be resumed.

Example: a system keeps its leader at 500 ms, and loses it at 2 s.

    >>> bracket = Bracket.of([(500.0, False), (2000.0, True)])
    >>> bracket.narrowing_sizes(Scale(smallest=10.0, largest=5000.0, first=(500.0, 2000.0)))
    [1000.0]
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Annotated, Literal, NamedTuple, get_args

import msgspec

from onethrone.checker.model.schema import CLIENT_TIMEOUT_S
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec
from onethrone.nemesis.targets import STORE
from onethrone.plugins.failover_times.rounds import Round

STRIDE = 4
"""The factor by which the search moves outward until it has both a passing and a failing size."""
PRECISION = 1.2
"""The search stops narrowing a gap once its ends differ by at most this factor."""

STOPPED_MS = 1000 * CLIENT_TIMEOUT_S
"""Writes have stopped if none is acknowledged for this long. All systems use it, so that they are comparable."""
HOLD_MIN_S = 5.0
"""Minimum length of a probe's fault, which has to be well above `STOPPED_MS`."""
UNVERIFIED_MAX = 3
"""The search gives up on a fault if this many rounds could not be verified and none was measured."""

Size = Annotated[float, msgspec.Meta(ge=0.01, le=1e12)]
"""The size of a fault, in the `unit` of its `SizedFault`."""

Question = Literal["leader", "writes"]
QUESTIONS: tuple[Question, ...] = get_args(Question)


class Scale(msgspec.Struct, frozen=True):
    """The sizes that a search may try, and those with which it begins."""

    smallest: Size
    largest: Size
    first: tuple[Size, ...]


class SizedFault(NamedTuple):
    """A fault type whose size the tolerance search can vary.

    Network faults hit every link, and server faults hit only the leader. Slow syncs on all servers would show nothing
    about a timeout, because they stall the followers too: etcd's followers sat out a 5 s sync with a timeout of 0.5 s.

    A slow leader is replaced, and then writes continue. So writes suffer most just below the size that causes a leader
    change. The search for that size also covers writes, because every probe answers both questions.
    """

    type: str
    noun: str
    """A phrase with a placeholder for the size, such as "a pause of {}"."""
    harsher: str
    """What a more tolerant system survives, such as "longer pauses"."""
    about: str
    """Explains what the size measures."""
    param: str = ""
    """The fault parameter that holds the size. If it is empty, the size is the fault's duration."""
    share: float = 1.0
    """The parameter's value as a share of the size."""
    unit: Literal["ms", "%"] = "ms"
    targets: str = ""
    lease_targets: str = ""
    shape: str = ""

    @property
    def needs_lease(self) -> bool:
        """Whether the fault targets a lock service, and so applies only to systems with a lease."""
        return self.targets == STORE

    def scale(self, detect_s: float) -> Scale:
        """Returns the sizes to search for a system that takes `detect_s` seconds to notice a lost leader.

        The largest size is capped so that a delay never outlasts the fault that causes it.
        """
        if self.unit == "%":
            return Scale(1.0, 100.0, (20.0, 80.0))
        param = FAULT_TYPES[self.type].params.get(self.param)
        smallest, largest = 10.0, min(1000 * hold_s(detect_s), param.high / self.share if param else math.inf)
        first = (min(max(smallest, _rounded(1000 * detect_s / ratio)), largest) for ratio in (STRIDE, 1))
        return Scale(smallest, largest, tuple(first))

    def fault(self, size: float, detect_s: float, lease: bool) -> FaultSpec:
        """Returns the fault for a probe of this size, with placeholders for its id and start time."""
        if self.param:
            for_s, params = hold_s(detect_s), {self.param: size * self.share}
        else:
            for_s, params = size / 1000, {}
        return FaultSpec("f", self.type, 0.0, for_s, self.lease_targets if lease else self.targets, self.shape, params)

    def size_of(self, fault: FaultSpec) -> float:
        """Returns the size of a fault that `fault` built."""
        return round(fault.params[self.param] / self.share if self.param else 1000 * (fault.for_s or 0.0), 6)


SIZED = {
    sized.type: sized
    for sized in (
        SizedFault(
            "pause",
            "a pause of {}",
            "longer pauses",
            "how long the leader is paused",
            targets="leader",
            lease_targets="leader",
        ),
        SizedFault(
            "delay",
            "a round-trip time of {}",
            "longer round-trip times",
            "the round-trip time between any two hosts",
            "delay_ms",
            share=0.5,
            shape="shatter",
        ),
        SizedFault(
            "loss",
            "{} packet loss",
            "more packet loss",
            "the percentage of packets dropped on every link",
            "percent",
            unit="%",
            shape="shatter",
        ),
        SizedFault(
            "disk-slow",
            "a disk sync of {}",
            "slower disk syncs",
            "how long each disk sync takes on the leader (or on the lock service)",
            "delay_ms",
            targets="leader",
            lease_targets=STORE,
        ),
        SizedFault(
            "slow-store",
            "a lock service delay of {}",
            "a slower lock service",
            "how long the lock service's responses to all candidates are delayed",
            "delay_ms",
            targets=STORE,
            lease_targets=STORE,
        ),
    )
}


def hold_s(detect_s: float) -> float:
    """Returns how many seconds a probe's fault lasts, for a system that detects a lost leader in `detect_s`."""
    return max(HOLD_MIN_S, round(2 * detect_s + 1, 3))


class Probe(msgspec.Struct, frozen=True):
    """A round that was measured, and the size of its fault."""

    size: Size
    round: Round

    def failed(self, question: Question) -> bool | None:
        """Returns whether the leader was lost ("leader") or writes stopped ("writes"), or None if that is unknown.

        With a lease, a gap in working as leader counts as a gap in writes.
        """
        if question == "leader":
            return self.round.outcome == "no leader" or self.round.change is not None
        gaps_ms = [ms for ms in (self.round.without_writes_ms, self.round.without_work_ms) if ms is not None]
        return max(gaps_ms) > STOPPED_MS if gaps_ms else None


class Bracket(msgspec.Struct, frozen=True):
    """The fault sizes at which probes go from passing to failing, for one question. None means no such probe."""

    safe: Size | None = None
    """The largest size up to which no probe failed."""
    first_failed: Size | None = None
    """The smallest size at which a probe failed."""
    last_safe: Size | None = None
    """The largest size at which a probe passed."""
    fatal: Size | None = None
    """The smallest size from which every probe failed."""

    @classmethod
    def of(cls, answers: Sequence[tuple[float, bool]]) -> Bracket:
        """Builds the bracket from the (size, failed) result of each probe."""
        failed = [size for size, has_failed in answers if has_failed]
        passed = [size for size, has_failed in answers if not has_failed]
        first_failed, last_safe = min(failed, default=None), max(passed, default=None)
        safe = max((size for size in passed if first_failed is None or size < first_failed), default=None)
        fatal = min((size for size in failed if last_safe is None or size > last_safe), default=None)
        return cls(safe, first_failed, last_safe, fatal)

    def narrowing_sizes(self, scale: Scale) -> list[float]:
        """Returns the next size to try in each gap that is still too wide or has only one end."""
        sizes = (_next_size(self.safe, self.first_failed, scale), _next_size(self.last_safe, self.fatal, scale))
        return [size for size in dict.fromkeys(sizes) if size is not None]


def _next_size(low: float | None, high: float | None, scale: Scale) -> float | None:
    """Returns the next size to try between a passing size `low` and a failing size `high`.

    This is their geometric mean, or a step outward if one of them is None. Returns None if the gap is narrow enough or
    the end of the scale is reached.
    """
    if low is not None and high is not None:
        return _rounded(math.sqrt(low * high)) if high > PRECISION * low else None
    if low is not None and low < scale.largest:
        return min(_rounded(low * STRIDE), scale.largest)
    if high is not None and high > scale.smallest:
        return max(_rounded(high / STRIDE), scale.smallest)
    return None


def _rounded(size: float) -> float:
    """Rounds a size to two significant digits, which is finer than `PRECISION`."""
    return float(f"{size:.2g}")


class Tolerance(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the tolerance search for one system and one fault."""

    system: str
    fault: str
    scale: Scale
    lease: bool = False
    probes: list[Probe] = []
    starved: int = 0
    unverified: int = 0
    """The rounds left out because of CPU starvation (`starved`), or because the fault was not verified."""
    impossible: str = ""
    """Why the fault cannot be injected; empty if it can."""
    leader: Bracket = Bracket()
    writes: Bracket = Bracket()

    def __post_init__(self) -> None:
        """Raises ValueError if tolerance cannot be measured for this fault."""
        if self.fault not in SIZED:
            raise ValueError(f"tolerance cannot be measured for the fault {self.fault!r}")

    def with_rounds(self, rounds: Sequence[tuple[float, Round]]) -> Tolerance:
        """Returns a copy whose probes, counts and brackets are computed from these (size, round) pairs."""
        outcomes = [round_.outcome for _, round_ in rounds]
        probes = [Probe(size, round_) for size, round_ in rounds if round_.outcome in ("led", "no leader")]
        left_out = {"starved": outcomes.count("starved"), "unverified": outcomes.count("not verified")}
        probed = msgspec.structs.replace(self, probes=probes, **left_out)
        return msgspec.structs.replace(probed, **{name: Bracket.of(probed.answers(name)) for name in QUESTIONS})

    def answers(self, question: Question) -> list[tuple[float, bool]]:
        """Returns (size, failed) for each probe that answered this question."""
        return [(probe.size, failed) for probe in self.probes if (failed := probe.failed(question)) is not None]

    def bracket(self, question: Question) -> Bracket:
        """Returns the bracket for leader changes ("leader") or for stopped writes ("writes")."""
        return self.leader if question == "leader" else self.writes

    @property
    def given_up(self) -> str | None:
        """Why the search has been abandoned regardless of its budget, or None if it can continue."""
        if self.impossible:
            return self.impossible
        if not self.probes and self.unverified >= UNVERIFIED_MAX:
            return "the hosts could not verify that the fault took effect"
        return None

    def narrowing_sizes(self) -> list[float]:
        """Returns the next sizes that narrow the brackets, or the initial sizes if none was tried yet."""
        if self.given_up:
            return []
        sizes = [size for question in QUESTIONS for size in self.bracket(question).narrowing_sizes(self.scale)]
        return list(dict.fromkeys(sizes if self.probes else self.scale.first))

    def repeated_sizes(self, rounds: int) -> list[float]:
        """Returns the sizes to repeat until both ends of each finished bracket have `rounds` probes."""
        if self.given_up:
            return []
        closed = [bracket for bracket in (self.leader, self.writes) if not bracket.narrowing_sizes(self.scale)]
        ends = dict.fromkeys(size for bracket in closed for size in (bracket.safe, bracket.fatal) if size is not None)
        tried = [probe.size for probe in self.probes]
        return [end for turn in range(rounds) for end in ends if tried.count(end) <= turn]
