"""The one rule of all promises about time (docs/checking.md, "Waits").

The model.  Such a promise says when some hosts have a `Duty`, and what meets it.  It says so twice: with every doubt
settled for the system (*mild*), and against it (*harsh*).  A `Wait` is a part of a duty in which it is not met.

    mild wait > bound: a violation        harsh wait <= bound: fine        otherwise: unknown, naming the doubt

The rules:

1.  The bound grows by what small faults and wrong names can add.
2.  The mild clock stops while one of the hosts may be starved, or a step of the nemesis is about to fail.  It starts
    again after a possible stall, and after each `Uncertainty`.  If it still exceeds the bound, the delay that the
    servers' waits for a CPU can explain is subtracted (`checker.facts.cpu_waits`).
3.  The harsh clock stops while a whole host was suspended, and while the nemesis awaits a clear answer.  It starts
    again after a suspension that was a stall.  These excuses count only if they add up to at most one bound, in a wait
    of at most three.  Otherwise a few stalls could explain an outage of any length.  A lack of CPU time does not stop
    this clock: nobody knows whether the servers would have met the deadline on an idle machine.

Example: the bound is 3 s.  Nobody leads for 5 s, and the new leader's report has an error of 1 s.  The mild wait is
4 s, so that is a violation.  With an error of 2.5 s the waits are 2.5 s and 7.5 s, and the run is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from onethrone.checker.facts import cpu_waits, dns, sizes, starvation
from onethrone.checker.facts.fact import Uncertainty
from onethrone.checker.facts.intervals import FOREVER, NEVER, Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.plural import join_with_and
from onethrone.checker.results import Reason, seconds


class Duty(NamedTuple):
    """From `since` to `until`, these hosts must never go for longer than the bound without being `met`.  All in ns."""

    hosts: frozenset[str]
    since: int
    until: int
    deadline_ns: int
    met: Intervals = NEVER
    paused: Intervals = NEVER
    """When the clock stops, without starting again."""
    uncertainties: Sequence[Uncertainty] = ()
    """Those that only this promise has, such as a witness against the reports."""
    askers: frozenset[str] = frozenset()
    """The hosts whose wrong names add to the bound, if not all do."""
    depends_on: frozenset[str] = frozenset()
    """Other servers that the hosts need, and whose waits for a CPU therefore delay them too."""


class Wait(NamedTuple):
    """A part of a duty in which its clock never started again.  All times are in ns."""

    duty: Duty
    since: int
    until: int
    counted: Intervals
    """When the clock ran."""
    deadline_ns: int
    """The duty's, and what faults add to it."""
    harsh_until: int = 0
    """For an overdue mild wait, when the same outage ends in the harsh reading."""

    @property
    def is_overdue(self) -> bool:
        """Whether the clock exceeded the bound."""
        return self.counted.length_ns > self.deadline_ns

    @property
    def overdue_at(self) -> int:
        """When the bound ran out; `FOREVER` if it did not."""
        return self.counted.after(self.deadline_ns)

    @property
    def numbers(self) -> dict[str, float]:
        """The `Violation.numbers` of every wait, in seconds."""
        lengths = {
            "duration_s": self.until - self.since,
            "waited_s": self.counted.length_ns,
            "deadline_s": self.deadline_ns,
        }
        return {name: seconds(ns) for name, ns in lengths.items()}

    def part(self, since: int, until: int) -> Wait:
        """Returns a part of it, as a wait of its own."""
        return Wait(self.duty, since, until, self.counted.within(since, until), self.deadline_ns)

    def describe_deadline(self) -> str:
        """Describes the bound and the excused time, for a message."""
        allowance_ns = self.until - self.since - self.counted.length_ns
        deadline = f"deadline {seconds(self.deadline_ns)} s"
        return f"{deadline}, not counting {seconds(allowance_ns)} s of that time" if allowance_ns else deadline


class Measurement(NamedTuple):
    """What the two readings of a promise show."""

    waits: list[Wait]
    """All mild waits."""
    unclear: list[tuple[Wait, Reason]]
    """The harsh waits that exceed the bound although no mild one does, each with the doubt that separates them."""

    @property
    def overdue(self) -> list[Wait]:
        """The violations."""
        return [wait for wait in self.waits if wait.is_overdue]

    @property
    def longest_s(self) -> float:
        """The most that counted against the bound."""
        return seconds(max((wait.counted.length_ns for wait in self.waits), default=0))

    def reasons(self, predicate: str) -> list[Reason]:
        """Returns a reason for each unclear wait.  `predicate` follows the hosts: "had no common leader"."""
        return [
            Reason(
                uncertainty.code,
                f"{', '.join(sorted(wait.duty.hosts))} {predicate} for {seconds(wait.counted.length_ns)} s starting at "
                f"{seconds(wait.since)} s (deadline {seconds(wait.deadline_ns)} s), but {uncertainty.message}",
                uncertainty.servers or tuple(sorted(wait.duty.hosts)),
            )
            for wait, uncertainty in self.unclear
        ]


def measure(table: Table, mild: Sequence[Duty], harsh: Iterable[Duty]) -> Measurement:
    """Measures the waits of both readings.  `harsh` may cover the same time in several ways, and the worst counts."""
    waits = [wait for duty in mild for wait in mild_waits(table, duty)]
    overruns = [wait for duty in harsh for wait in _harsh_overruns(table, duty)]
    for position, wait in enumerate(waits):
        if wait.is_overdue:
            ends = (other.until for other in overruns if other.since <= wait.since)
            waits[position] = wait._replace(harsh_until=max(ends, default=0))
    reported = [wait for wait in waits if wait.is_overdue]
    uncertainties, unclear = [uncertainty for duty in mild for uncertainty in duty.uncertainties], []
    for wait in overruns:
        if not any(_is_same_outage(wait, other) for other in reported):
            unclear.append((wait, _uncertainty_reason(table, wait, [*wait.duty.uncertainties, *uncertainties])))
            reported.append(wait)
    return Measurement(waits, unclear)


def mild_waits(table: Table, duty: Duty, now_ns: int = FOREVER) -> Iterator[Wait]:
    """Yields the waits of a duty by rule 2.

    A run that is still going on asks many times a second.  It passes `now_ns`, to skip the costly CPU delay of waits
    that are not overdue yet.
    """
    uncertainties = Intervals((uncertainty.since, uncertainty.until) for uncertainty in duty.uncertainties)
    for whole in _waits(table, duty):
        starved = starvation.near(table, duty.hosts, whole.since, whole.until)
        lost = starvation.may_have_lost(starved, whole.since, whole.until)
        wait = whole._replace(counted=whole.counted - lost - table.when("failing").may)
        stalls = _stalls(table, starved)
        restarts = uncertainties | Intervals(
            (stall.earliest, stall.latest) for stall in stalls if not stall.stood_still
        )
        for span in Intervals(_uncertain(table, duty.hosts).gaps(whole.since, whole.until)) - restarts:
            for part in _split_by_standstills(wait.part(*span), [stall for stall in stalls if stall.stood_still]):
                yield _without_cpu_delay(table, part) if part.overdue_at < now_ns else part


def _cpu_delay(table: Table, wait: Wait) -> cpu_waits.CpuDelay:
    return cpu_waits.delay(table, wait.duty.hosts | wait.duty.depends_on, wait.counted)


def _without_cpu_delay(table: Table, wait: Wait) -> Wait:
    """Starts the clock later, by the delay that waiting for a CPU can explain."""
    explained_ns = _cpu_delay(table, wait).explained_ns(wait.deadline_ns)
    return wait._replace(counted=wait.counted.within(wait.counted.after(explained_ns), wait.until))


def _stalls(table: Table, starved: list[starvation.Period]) -> list[starvation.Period]:
    return [period for period in starved if period.delay_ns >= table.run.detection_ns]


@derived
def _uncertain(table: Table, hosts: frozenset[str]) -> Intervals:
    return Intervals(
        (uncertainty.since, uncertainty.until)
        for uncertainty in table.uncertainties
        if uncertainty.concerns(["wait"], hosts)
    )


def _split_by_standstills(wait: Wait, stalls: list[starvation.Period]) -> Iterator[Wait]:
    """Each starts the clock again once, at an unknown point of its period.  The mildest is the last that helps."""
    for stall in stalls:
        time = max(stall.earliest, min(stall.latest, wait.overdue_at))
        if wait.since < time < wait.until:
            yield wait.part(wait.since, time)
            wait = wait.part(time, wait.until)
    yield wait


def _harsh_overruns(table: Table, duty: Duty) -> Iterator[Wait]:
    """Yields the waits of a duty that exceed the bound by rule 3.  A standstill may lie at either end of its period."""
    for wait in _waits(table, duty, longer_than_ns=duty.deadline_ns):
        standstills = [one for one in starvation.near(table, duty.hosts, wait.since, wait.until) if one.stood_still]
        suspended = Intervals((one.since, one.delay_ends) for one in standstills)
        counted = wait.counted - suspended - table.when("unanswered", "failing").sure
        stalls = _stalls(table, standstills)
        early = Intervals((one.since, one.delay_ends) for one in stalls)
        late = Intervals((one.until - one.delay_ns, one.until) for one in stalls)
        parts = [*early.gaps(wait.since, wait.until), *late.gaps(wait.since, wait.until)]
        longest_ns = max((counted.within(*part).length_ns for part in parts), default=0)
        allowance_ns = wait.counted.length_ns - counted.length_ns
        if max(longest_ns, allowance_ns) > wait.deadline_ns or wait.counted.length_ns > 3 * wait.deadline_ns:
            yield wait


def _waits(table: Table, duty: Duty, longer_than_ns: int = 0) -> Iterator[Wait]:
    """Yields the waits before any excuse, with the bound of rule 1."""
    for since, until in duty.met.gaps(duty.since, min(duty.until, table.checked_until)):
        if until - since > longer_than_ns:
            added_ns = sizes.allowed_ns(table, duty.deadline_ns, since, until)
            added_ns += dns.allowances(table, duty.askers or duty.hosts).within(since, until).length_ns
            yield Wait(duty, since, until, Intervals(duty.paused.gaps(since, until)), duty.deadline_ns + added_ns)


def _is_same_outage(one: Wait, other: Wait) -> bool:
    shared_ns = min(one.until, other.until) - max(one.since, other.since)
    return 2 * shared_ns > one.duty.deadline_ns and not one.duty.hosts.isdisjoint(other.duty.hosts)


def _uncertainty_reason(table: Table, wait: Wait, own: Sequence[Uncertainty]) -> Reason:
    """Returns the likeliest reason why the mild reading of a wait is so much shorter."""
    span, hosts = (wait.since, wait.until), wait.duty.hosts
    edge_ns = min(wait.counted.length_ns - wait.deadline_ns, wait.deadline_ns) // 2  # a doubt out there explains little
    near = [
        one
        for one in (*table.uncertainties, *own)
        if one.since < wait.until - edge_ns and wait.since + edge_ns < one.until
    ]
    uncertainties = [uncertainty.reason for uncertainty in near if uncertainty.concerns(["wait"], hosts)]
    if crashed := [host for host in table.hosts("crashed", *span) if host in table.hosts("voter", *span)]:
        message = f"{', '.join(crashed)} had stopped without a verified fault to explain it"
        uncertainties.insert(0, Reason("crashed", message, tuple(crashed)))
    if unverified := ", ".join(_unverified(table, *span)):
        uncertainties.append(Reason("uncertain", f"an unverified fault may have been active ({unverified})"))
    if busy_machine := _lack_of_cpu(table, wait):
        uncertainties.append(busy_machine)
    if table.when("changing", "joining").may.overlapping(*span):
        uncertainties.append(Reason("uncertain", "a membership change was pending at the time"))
    if looping := [fact.host for fact, away in table.rows("absent") if len(away.may.overlapping(*span)) > 1]:
        uncertainties.append(Reason("crashed", f"{', '.join(looping)} kept exiting during that time", tuple(looping)))
    if table.run.known_limits is None and table.when("degraded", "clock", "disk").may.overlapping(*span):
        uncertainties.append(Reason("uncertain", "this history is too old to record how severe its faults were"))
    pending_ns = table.when("unanswered", "failing").may.within(*span).length_ns
    if not uncertainties and all((op.time_error or 0) < pending_ns for op in table.events if op.earliest <= wait.until):
        uncertainties.append(Reason("uncertain", "the hosts were slow to confirm that a fault had taken effect"))
    return (
        uncertainties[0]
        if uncertainties
        else Reason("clock-error", "the hosts' timestamps are too imprecise to be sure")
    )


def _lack_of_cpu(table: Table, wait: Wait) -> Reason | None:
    """Returns a reason if a busy machine may be why this wait exceeded its bound."""
    advice = "repeat the run on a less busy machine, or with fewer servers or longer timeouts"
    delay = _cpu_delay(table, wait)
    # If it explains less than half of the excess, another uncertainty is the better explanation.
    if delay.lost_ns and 2 * delay.explained_ns(wait.deadline_ns) >= wait.counted.length_ns - wait.deadline_ns:
        problem = f"{join_with_and(delay.hosts)} waited for a CPU for up to {seconds(delay.lost_ns)} s of that time"
        return Reason("starved", f"{problem}; {advice}", tuple(delay.hosts))
    if starved := [host for host in table.hosts("starved", wait.since, wait.until) if host in wait.duty.hosts]:
        return Reason(
            "starved", f"{', '.join(starved)} ran short of CPU time during that period; {advice}", tuple(starved)
        )
    return None


def _unverified(table: Table, since: int, until: int) -> Iterator[str]:
    for fault in table.faults:
        if fault.since < until and since < fault.until:
            extents = sizes.large_effects(table.root, fault).values()
            if any(extent.may.within(since, until) - extent.sure - fault.pending("ok") for extent in extents):
                yield f"{fault.f} {fault.name}"
