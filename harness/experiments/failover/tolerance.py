"""How large a fault a system takes: a bisection over the size of a fault, whose answers may be random.

The model.  A *probe* is a round whose fault has a size.  It answers two questions: did the leader change, and did
writes stop?  Election timeouts are random, so a size may have both answers.  Each question therefore has a `Bracket`
with two gaps, which are the same one as long as no answers contradict each other:

    size         250     500     710     840     1000    1400    2000
    answers      no      no      no      yes     no      yes     yes
                                 |<-gap->|       |<-gap->|
                                 safe    first_failed    fatal
                                                 last_safe

The rules:

1.  The search begins with two sizes around the system's timeout.
2.  While a gap lacks an end, the next size is `STRIDE` times beyond the other end, within the `Scale`.
3.  A gap is then halved on a logarithmic scale, until its ends are at most `PRECISION` apart.
4.  `safe` and `fatal` are then repeated.  An answer that contradicts them opens a gap again.
5.  The next sizes depend on nothing but the probes so far, so a search can be resumed.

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

from onethrone.checker.schema import CLIENT_TIMEOUT_S
from onethrone.harness.experiments.failover.rounds import Round
from onethrone.nemesis.faults import FAULT_TYPES, Fault
from onethrone.nemesis.targets import STORE

STRIDE = 4
PRECISION = 1.2
"""The ratios of rules 2 and 3."""

STOPPED_MS = 1000 * CLIENT_TIMEOUT_S
"""Writes have stopped if none is acknowledged for this long.  It is the same for all systems, so that they compare."""
HOLD_MIN_S = 5.0
"""Minimum length of a probe's fault, which has to be well above `STOPPED_MS`."""
UNVERIFIED_MAX = 3
"""The search gives a fault up if this many probes were not verified, and none was."""

Size = Annotated[float, msgspec.Meta(ge=0.01, le=1e12)]
"""In the unit of a `SizedFault`."""

Question = Literal["leader", "writes"]
QUESTIONS: tuple[Question, ...] = get_args(Question)


class Scale(msgspec.Struct, frozen=True):
    """The sizes that a search may try, and those with which it begins."""

    smallest: Size
    largest: Size
    first: tuple[Size, ...]


class SizedFault(NamedTuple):
    """A kind of fault whose size is searched.

    Faults of the network hit every link, and those of a server hit the leader.  Slow syncs on all servers would show
    nothing about a timeout: they also stall etcd's followers, which then sat out a sync of 5 s at a timeout of 0.5 s.

    A slow leader is replaced, after which writes go on.  So writes suffer most just below the size that deposes it.
    The search for that size tries them there, and every probe answers both questions.
    """

    type: str
    noun: str
    """With a place for the size: "a pause of {}"."""
    harsher: str
    """What a more tolerant system takes: "longer pauses"."""
    about: str
    param: str = ""
    """The parameter that has the size.  Without one, the size is the fault's length."""
    share: float = 1.0
    """The parameter's value as a share of the size."""
    unit: Literal["ms", "%"] = "ms"
    targets: str = ""
    lease_targets: str = ""
    shape: str = ""

    @property
    def needs_lease(self) -> bool:
        return self.targets == STORE

    def scale(self, detect_s: float) -> Scale:
        """Its sizes for a system that takes this long to notice a lost leader.  No delay outlasts its fault."""
        if self.unit == "%":
            return Scale(1.0, 100.0, (20.0, 80.0))
        param = FAULT_TYPES[self.type].params.get(self.param)
        smallest, largest = 10.0, min(1000 * hold_s(detect_s), param.high / self.share if param else math.inf)
        first = (min(max(smallest, _rounded(1000 * detect_s / ratio)), largest) for ratio in (STRIDE, 1))
        return Scale(smallest, largest, tuple(first))

    def fault(self, size: float, detect_s: float, lease: bool) -> Fault:
        """The fault of a probe, without its id and its start."""
        for_s, params = (hold_s(detect_s), {self.param: size * self.share}) if self.param else (size / 1000, {})
        return Fault("f", self.type, 0.0, for_s, self.lease_targets if lease else self.targets, self.shape, params)

    def size_of(self, fault: Fault) -> float:
        """The inverse of `fault`."""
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
    """How long the fault of a probe lasts."""
    return max(HOLD_MIN_S, round(2 * detect_s + 1, 3))


class Probe(msgspec.Struct, frozen=True):
    """A round that was measured, and the size of its fault."""

    size: Size
    round: Round

    def failed(self, question: Question) -> bool | None:
        """Whether the leader changed, or writes stopped.  With a lease, acts stand for writes.  None: not known."""
        if question == "leader":
            return self.round.outcome == "no leader" or self.round.change is not None
        gaps_ms = [ms for ms in (self.round.without_writes_ms, self.round.without_work_ms) if ms is not None]
        return max(gaps_ms) > STOPPED_MS if gaps_ms else None


class Bracket(msgspec.Struct, frozen=True):
    """Where the answers to one question turn.  A size is None if no probe qualifies."""

    safe: Size | None = None
    """The largest size up to which no probe failed."""
    first_failed: Size | None = None
    last_safe: Size | None = None
    """The smallest size at which a probe failed, and the largest at which one did not."""
    fatal: Size | None = None
    """The smallest size from which every probe failed."""

    @classmethod
    def of(cls, answers: Sequence[tuple[float, bool]]) -> Bracket:
        """The bracket of these sizes, each with whether its probe failed."""
        failed, passed = ([size for size, answer in answers if answer is wanted] for wanted in (True, False))
        first_failed, last_safe = min(failed, default=None), max(passed, default=None)
        safe = max((size for size in passed if first_failed is None or size < first_failed), default=None)
        fatal = min((size for size in failed if last_safe is None or size > last_safe), default=None)
        return cls(safe, first_failed, last_safe, fatal)

    def narrowing_sizes(self, scale: Scale) -> list[float]:
        """The next size in each gap that is still open (rules 2 and 3)."""
        sizes = (_within(self.safe, self.first_failed, scale), _within(self.last_safe, self.fatal, scale))
        return [size for size in dict.fromkeys(sizes) if size is not None]


def _within(low: float | None, high: float | None, scale: Scale) -> float | None:
    if low is not None and high is not None:
        return _rounded(math.sqrt(low * high)) if high > PRECISION * low else None
    if low is not None and low < scale.largest:
        return min(_rounded(low * STRIDE), scale.largest)
    if high is not None and high > scale.smallest:
        return max(_rounded(high / STRIDE), scale.smallest)
    return None


def _rounded(size: float) -> float:
    """To two digits, which is finer than `PRECISION`."""
    return float(f"{size:.2g}")


class Tolerance(msgspec.Struct, frozen=True, kw_only=True):
    """The search of one system with one fault, so far."""

    system: str
    fault: str
    scale: Scale
    lease: bool = False
    probes: list[Probe] = []
    starved: int = 0
    unverified: int = 0
    """Rounds that were left out."""
    impossible: str = ""
    """Why the fault cannot be injected; empty if it can."""
    leader: Bracket = Bracket()
    writes: Bracket = Bracket()

    def __post_init__(self) -> None:
        if self.fault not in SIZED:
            raise ValueError(f"tolerance cannot be measured for the fault {self.fault!r}")

    def with_rounds(self, rounds: Sequence[tuple[float, Round]]) -> Tolerance:
        """The search after these rounds, each with its size."""
        outcomes = [round_.outcome for _, round_ in rounds]
        probes = [Probe(size, round_) for size, round_ in rounds if round_.outcome in ("led", "no leader")]
        left_out = {"starved": outcomes.count("starved"), "unverified": outcomes.count("not verified")}
        probed = msgspec.structs.replace(self, probes=probes, **left_out)
        return msgspec.structs.replace(probed, **{name: Bracket.of(probed.answers(name)) for name in QUESTIONS})

    def answers(self, question: Question) -> list[tuple[float, bool]]:
        """The size of each probe that answered the question, and whether it failed."""
        return [(probe.size, failed) for probe in self.probes if (failed := probe.failed(question)) is not None]

    def bracket(self, question: Question) -> Bracket:
        return self.leader if question == "leader" else self.writes

    @property
    def given_up(self) -> str:
        """Why no more probes are tried, whatever the budget; empty if they are."""
        is_refused = not self.probes and self.unverified >= UNVERIFIED_MAX
        return self.impossible or ("the hosts could not verify that the fault took effect" if is_refused else "")

    def narrowing_sizes(self) -> list[float]:
        """The sizes that rules 1 to 3 try next."""
        sizes = [size for question in QUESTIONS for size in self.bracket(question).narrowing_sizes(self.scale)]
        return [] if self.given_up else list(dict.fromkeys(sizes if self.probes else self.scale.first))

    def repeated_sizes(self, rounds: int) -> list[float]:
        """The sizes that rule 4 still has to try, so that each end has this many rounds."""
        closed = [bracket for bracket in (self.leader, self.writes) if not bracket.narrowing_sizes(self.scale)]
        ends = dict.fromkeys(size for bracket in closed for size in (bracket.safe, bracket.fatal) if size is not None)
        tried = [probe.size for probe in self.probes]
        return [] if self.given_up else [end for turn in range(rounds) for end in ends if tried.count(end) <= turn]
