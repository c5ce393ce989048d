"""A schedule: the faults of a run with their times, which can be saved to a file and run again.

A run has four phases:

    0 ----- warm_up_s ---------------- majority_at_s --------- full_recovery_at_s ---------- duration_s
       warm-up        fault phase          majority recovery          full recovery

Nothing happens during the warm-up. The fault phase is a series of overlapping faults. At its end, some servers get a
permanent fault (one whose `for_s` is None). Everything else is healed at `majority_at_s`, and the remaining majority
must converge. At `full_recovery_at_s` the rest is healed, and all servers must converge.

The rules of every schedule:

1.  A permanent fault ends at `full_recovery_at_s`. Every other fault ends by `majority_at_s`.
2.  Ids are unique, and faults are listed in the order of their starts.
3.  A schedule without host names fits any cluster, real or simulated. Generated and recorded schedules have none.
4.  A *condition* makes the run wait for the cluster, and delays everything after it (`nemesis.schedule_cursor`). In a
    schedule with conditions, all times are therefore minimums.

People write a schedule in a shorter form (`harness.plan.written_schedule`).  A saved file is JSON, one fault a line:

    {"schema": 2, "seed": 7, "servers": 5, "duration_s": 60.0, "calm_s": 3.0, "majority_at_s": 36.0,
     "everyone_at_s": 48.0, "faults": [
      {"id": "f1", "type": "kill", "at_s": 3.2, "for_s": 2.5, "targets": "leader"}
     ]}

Files call `warm_up_s` `calm_s`, and `full_recovery_at_s` `everyone_at_s`.
A schedule with conditions is written as schema 3, so that earlier releases refuse it by name.

`nemesis.generator` generates random schedules.
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from onethrone import _user_text
from onethrone._migrations import UnreadableFormat, chain
from onethrone.nemesis import SEED_MAX, membership_validation, target_lists
from onethrone.nemesis.fault_types.data import COPY_AT
from onethrone.nemesis.fault_types.interface import ENDLESS_S
from onethrone.nemesis.fault_types.members import ReplaceMember, spares_needed
from onethrone.nemesis.fault_types.new_address import LATE_S
from onethrone.nemesis.faults import CONVERGED, FAULT_TYPES, WHEN_RANGES, FaultSpec
from onethrone.nemesis.faults import mistakes as fault_mistakes
from onethrone.nemesis.grudges import FROM_STORE
from onethrone.nemesis.targets import STORE, STORE_LEADER, STORE_TARGETS, TARGETS, ClusterView, hosts_of, role_of

SCHEMA, SCHEMA_WITH_CONDITIONS = 2, 3
FILE_KEYS = {"warm_up_s": "calm_s", "full_recovery_at_s": "everyone_at_s", "time_unit_s": "lease_time_s"}
"""The fields of `Schedule` that have another name in files."""
_SAVED_KEYS = frozenset({"seed", "servers", "duration_s", "calm_s", "majority_at_s", "everyone_at_s"})
"""The keys that every saved schedule has. Before 0.8, the one in a generated test had no `schema`."""

BYTES_MAX = 16 << 20
"""Maximum size of a file.  A thousand faults take 150 kB."""

SERVERS_MIN, SERVERS_MAX = 3, 99
NO_QUORUM_MIN = 2
"""The minimum number of hosts where no quorum is needed: a primary and one replica, for example."""
DURATION_MAX_S = ENDLESS_S
"""Maximum of a schedule's `duration_s` and of a plan's `limit_s`."""


class ScheduleError(ValueError):
    """A schedule is invalid or cannot be generated. The message names the file, the fault and the field."""


class TooShort(ScheduleError):
    """The requested duration is too short for the fault phase and the two recovery phases."""


class ScheduleStep(NamedTuple):
    """A fault starts or stops, `at_s` seconds after the schedule's beginning."""

    at_s: float
    step: str
    fault: FaultSpec


class Mistake(NamedTuple):
    """A validation error in a schedule. `fault` is a fault's id, or "" if `key` belongs to the schedule itself."""

    fault: str
    key: str
    message: str


class Schedule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename=FILE_KEYS):
    """The faults and phases of a run. All times are in seconds since the start of the schedule."""

    seed: int
    servers: int
    duration_s: float
    warm_up_s: float
    majority_at_s: float
    full_recovery_at_s: float
    faults: tuple[FaultSpec, ...]
    schema: int = SCHEMA
    until: str = ""
    """With "converged", each recovery phase continues until the cluster converges or the deadline passes."""
    limit_s: float = 0.0
    """The total time limit, including waits. The fault phase ends early to meet it. With 0, every fault runs."""
    waited_s: dict[str, float] = {}
    """How long each wait took in the run that saved this schedule, by `TimelineEntry.wait`."""
    time_unit_s: float = 0.0
    """The timeout that the times assume (`in_units_of`). With 1, times are in timeouts. With 0, they are fixed."""

    @classmethod
    def in_sequence(
        cls,
        faults: Iterable[FaultSpec],
        *,
        servers: int,
        warm_up_s: float,
        rest_s: float,
        majority_recovery_s: float,
        full_recovery_s: float,
        lead_in_s: float = 0.0,
        seed: int = 0,
        until: str = "",
        time_unit_s: float = 0.0,
    ) -> Schedule:
        """Builds a schedule in which these faults run one after another. Times are rounded to milliseconds.

        Args:
            faults: Each has its length.  Its `at_s` is how much longer than the others it waits for its turn.
            servers: The number of servers.
            warm_up_s: The length of the warm-up.
            rest_s: Seconds from the end of each fault to the next one's turn, or to majority recovery.
            majority_recovery_s: The length of that phase.
            full_recovery_s: The length of that phase.
            lead_in_s: Seconds from the end of the warm-up to the first fault's turn.
            seed: The schedule's `seed`.
            until: Its `until`.
            time_unit_s: Its `time_unit_s`.

        >>> kill, pause = FaultSpec("f1", "kill", 0.0, 1.0, "leader"), FaultSpec("f2", "pause", 0.5, 3.0, "leader")
        >>> schedule = Schedule.in_sequence(
        ...     [kill, pause], servers=3, warm_up_s=2.0, rest_s=1.0, majority_recovery_s=4.0, full_recovery_s=4.0
        ... )
        >>> [fault.at_s for fault in schedule.faults], schedule.majority_at_s, schedule.duration_s
        ([2.0, 4.5], 8.5, 16.5)
        """
        timed, turn_s = [], warm_up_s + lead_in_s
        for fault in faults:
            timed.append(msgspec.structs.replace(fault, at_s=round(turn_s + fault.at_s, 3)))
            turn_s = round(timed[-1].at_s + (fault.for_s or 0.0) + rest_s, 3)
        return cls(
            seed=seed,
            servers=servers,
            duration_s=round(turn_s + majority_recovery_s + full_recovery_s, 3),
            warm_up_s=warm_up_s,
            majority_at_s=turn_s,
            full_recovery_at_s=round(turn_s + majority_recovery_s, 3),
            faults=tuple(timed),
            until=until,
            time_unit_s=time_unit_s,
        )

    @classmethod
    def fault_phase_only(
        cls, faults: Iterable[FaultSpec] = (), *, servers: int, end_s: float = 0.0, seed: int = 0
    ) -> Schedule:
        """Builds a schedule that has these faults and ends at `end_s`, without a warm-up or recovery phases."""
        return cls(
            seed=seed,
            servers=servers,
            duration_s=end_s,
            warm_up_s=0.0,
            majority_at_s=end_s,
            full_recovery_at_s=end_s,
            faults=tuple(faults),
        )

    @property
    def conditional(self) -> bool:
        """True if any fault or recovery phase makes the schedule wait for convergence or for an event."""
        return bool(self.until) or any(
            fault.after or fault.until or (fault.when and fault.when.blocks) for fault in self.faults
        )

    @property
    def spares(self) -> int:
        """The number of spare hosts that its faults need.  `servers` counts only the members at the start."""
        return spares_needed(self.faults, self.servers)

    @property
    def expected_s(self) -> float:
        """The expected running time: `limit_s` if it is set, or else the duration plus the recorded waits."""
        return self.limit_s or self.duration_s + sum(self.waited_s.values())

    def only(self, faults: Iterable[FaultSpec]) -> Schedule:
        """Returns a copy of the schedule with only the given faults.

        The wait before a dropped fault moves to the next fault, and faults that refer to a dropped fault inherit its
        targets. Faults that depend on a dropped membership change are dropped too (`nemesis.membership_validation`).
        """
        ids = self._possible({fault.id for fault in faults})
        kept: list[FaultSpec] = []
        waited_s, after, before_s = dict(self.waited_s), "", 0.0
        for fault in reassign_references(self.faults, ids):
            after, before_s = after or fault.after, before_s + waited_s.pop(f"{fault.id}.start", 0.0)
            if fault.id not in ids:
                before_s += waited_s.pop(f"{fault.id}.stop", 0.0) + waited_s.pop(f"{fault.id}.event", 0.0)
                continue
            kept.append(msgspec.structs.replace(fault, after=after))
            if after and before_s:
                waited_s[f"{fault.id}.start"] = round(before_s, 3)
            after, before_s = "", 0.0
        return msgspec.structs.replace(self, faults=tuple(kept), waited_s=waited_s)

    def _possible(self, ids: set[str]) -> set[str]:
        """Returns `ids` without the faults that need a membership change that is not in `ids`."""
        if not any(FAULT_TYPES[fault.type].changes_members for fault in self.faults if fault.id not in ids):
            return ids
        voters = membership_validation.voters_to_keep(self.faults, self.servers)
        kept = [fault for fault in reassign_references(self.faults, ids) if fault.id in ids]
        lost = membership_validation.lost_with(self.faults, ids) or (
            membership_validation.impossible(kept, self.servers, voters_min=voters).keys()
            - membership_validation.impossible(self.faults, self.servers).keys()
        )
        return self._possible(ids - lost) if lost else ids

    def in_units_of(self, unit_s: float) -> Schedule:
        """Returns the schedule with its times scaled from `time_unit_s` to `unit_s`. Unchanged if either is 0."""
        if not unit_s or self.time_unit_s in (0, unit_s):
            return self
        return msgspec.structs.replace(self._scaled(unit_s / self.time_unit_s), time_unit_s=unit_s)

    def stretched(self, scale: float) -> Schedule:
        """Returns the schedule with all times and time parameters multiplied by `scale`, for different timeouts."""
        faults = tuple(with_scaled_params(fault, scale) for fault in self.faults)
        schedule = msgspec.structs.replace(self, faults=faults, time_unit_s=round(self.time_unit_s * scale, 9))
        return schedule._scaled(scale)

    def _scaled(self, scale: float) -> Schedule:
        """Returns the schedule with the times of its faults, phases and waits multiplied by `scale`."""
        faults = tuple(_scaled(fault, scale) for fault in self.faults)
        times = ("duration_s", "warm_up_s", "majority_at_s", "full_recovery_at_s", "limit_s")
        return msgspec.structs.replace(
            self,
            faults=faults,
            waited_s={name: round(waited_s * scale, 3) for name, waited_s in self.waited_s.items()},
            **{name: round(getattr(self, name) * scale, 9) for name in times},
        )

    def missing_roles(
        self, stores: int, contenders: int, coordinators: int = 0, are_store: bool = True
    ) -> list[Mistake]:
        """Returns a mistake for each target or shape that needs a role that the run does not have.

        The arguments are the numbers of lock service servers, contenders and coordinators. `are_store` is False if the
        coordinators are Sentinels, which have no leader.
        """
        found = []
        for fault in self.faults:
            for key, word in (*(("targets", name) for name in _names(fault)), ("shape", fault.shape)):
                if coordinators and not are_store and word == STORE_LEADER:
                    message = (
                        f"{word} does not apply to Sentinels, which have no permanent leader; "
                        "use sentinel or a host name"
                    )
                    found.append(Mistake(fault.id, key, message))
                elif not contenders and word in TARGETS and (why := TARGETS[word].needs_contenders):
                    found.append(Mistake(fault.id, key, f"{word} {why}"))
                elif not (contenders or coordinators) and (word == FROM_STORE or word in STORE_TARGETS):
                    message = f"{word} needs a lock service, a DCS or Sentinels, and this run has none"
                    found.append(Mistake(fault.id, key, message))
                elif contenders and not stores and (word == FROM_STORE or role_of(word) == STORE):
                    found.append(
                        Mistake(fault.id, key, f"{word} needs a lock service, and these candidates do not use one")
                    )
        return found

    def unwatched(self, view: ClusterView) -> list[Mistake]:
        """Returns a mistake for each fault that may wait for an event of a supporting service, which reports none."""
        return [
            Mistake(
                fault.id,
                "when",
                f"{fault.when.server} could select a supporting service, but only servers report events",
            )
            for fault in self.faults
            if fault.when and not set(view.services).isdisjoint(hosts_of(fault.when.server, view))
        ]

    def unknown_hosts(self, hosts: Collection[str]) -> list[Mistake]:
        """Returns a mistake for each host name in the faults' targets that is not among `hosts`."""
        return [
            Mistake(fault.id, "targets", f"unknown host {host!r}; the hosts are: {', '.join(hosts)}")
            for fault in self.faults
            for host in map(target_lists.host_of, _names(fault))
            if host and host not in hosts
        ]

    def end_s(self, fault: FaultSpec) -> float:
        """Returns the time at which a fault ends. For a fault that waits for an event, this is the latest time."""
        return self.full_recovery_at_s if fault.for_s is None else fault.latest_s + fault.for_s

    def steps(self) -> list[ScheduleStep]:
        """Returns the start and stop of every part of every fault, in time order. At equal times, stops come first."""
        parts = [part for fault in self.faults for part in FAULT_TYPES[fault.type].parts(fault, self.servers)]
        starts = [ScheduleStep(part.at_s, "start", part) for part in parts]
        stops = [ScheduleStep(self.end_s(part), "stop", part) for part in parts]
        return sorted(stops + starts, key=lambda step: step.at_s)

    def faults_by_part(self) -> dict[str, FaultSpec]:
        """Maps the id of each fault part (`FaultType.parts`), as it appears in a history, to the whole fault."""
        return {part.id: fault for fault in self.faults for part in FAULT_TYPES[fault.type].parts(fault, self.servers)}

    def phases(self) -> list[tuple[float, str]]:
        """Returns the start time of each phase, with the name that the history uses for the phase."""
        return [
            (0.0, "calm"),
            (self.warm_up_s, "storm"),
            (self.majority_at_s, "majority"),
            (self.full_recovery_at_s, "everyone"),
            (self.duration_s, "end"),
        ]

    def hosts_exposed(self, fault_type: str, view: ClusterView) -> set[str]:
        """Returns the hosts that the schedule's faults of this type could hit, whichever server is leader."""
        targets = {fault.targets for fault in self.faults if fault.type == fault_type}
        if targets and FAULT_TYPES[fault_type].shaped:
            return set(view.hosts)
        if any("@" in target for target in targets):
            aimed: dict[str, tuple[str, ...]] = {}
            view = msgspec.structs.replace(view, aimed=aimed)
            for fault in self.faults:
                aimed[fault.id] = tuple(hosts_of(fault.targets, view))
        return {host for target in targets for host in hosts_of(target, view)}

    def refusals(self, capabilities: Mapping[str, Mapping[str, str]], view: ClusterView | None = None) -> list[str]:
        """Returns a message for each fault type in the schedule that a host it could hit cannot inject.

        Args:
            capabilities: For each host and capability, "" if the host has it, and otherwise the reason why not.
            view: The roles of the hosts. By default, all are members.
        """
        refusals = []
        for fault_type in dict.fromkeys(fault.type for fault in self.faults):
            exposed = self.hosts_exposed(fault_type, view or ClusterView(tuple(capabilities)))
            hosts: dict[str, list[str]] = {}
            for host, capable in capabilities.items():
                if (reason := FAULT_TYPES[fault_type].why_not(capable)) and host in exposed:
                    hosts.setdefault(reason, []).append(host)
            ids = ", ".join(fault.id for fault in self.faults if fault.type == fault_type)
            refusals += [
                f"{', '.join(names)} cannot inject {fault_type} ({ids}): {reason}" for reason, names in hosts.items()
            ]
        return refusals

    def to_json(self) -> str:
        """Returns the schedule as the text of a JSON file, with one fault per line."""
        head = {FILE_KEYS.get(name, name): getattr(self, name) for name in ("schema", *self.__struct_fields__[:6])}
        if self.conditional:
            head["schema"] = SCHEMA_WITH_CONDITIONS
            head |= {name: getattr(self, name) for name in ("until", "limit_s") if getattr(self, name)}
        if self.time_unit_s:
            head[FILE_KEYS["time_unit_s"]] = self.time_unit_s
        waits = f',\n "waited_s": {json.dumps(self.waited_s)}' if self.conditional and self.waited_s else ""
        faults = ",\n".join(f"  {msgspec.json.encode(fault).decode()}" for fault in self.faults)
        return f'{json.dumps(head)[:-1]},\n "faults": [\n{faults}\n ]{waits}}}\n'

    def save(self, path: Path) -> None:
        """Writes the schedule to a JSON file."""
        path.write_text(self.to_json(), encoding="utf-8")


def _names(fault: FaultSpec) -> list[str]:
    """Returns every role, host name and reference in a fault's targets, trigger and parameters."""
    lists = (fault.targets, fault.when.server if fault.when else "", *_target_params(fault).values())
    return [name for targets in lists for name in target_lists.names(targets)]


def _target_params(fault: FaultSpec) -> dict[str, str]:
    """Returns the fault's parameters whose values select servers, such as `via`."""
    name = FAULT_TYPES[fault.type].target_param if fault.type in FAULT_TYPES else ""
    return {name: fault.params[name]} if isinstance(fault.params.get(name), str) else {}


def reassign_references(faults: Iterable[FaultSpec], kept: Collection[str]) -> list[FaultSpec]:
    """Returns all the faults, with the `kept` faults rewritten so that they refer only to other kept faults.

    The first fault that refers to a dropped fault inherits its targets, and later references point to that first fault.
    """
    heirs, rewritten = target_lists.Heirs(), []
    for fault in faults:
        if fault.id not in kept:
            heirs.leave_out(fault.id, fault.targets)
            rewritten.append(fault)
            continue
        when = fault.when and msgspec.structs.replace(fault.when, server=heirs.keep("", fault.when.server))
        targets = heirs.keep(fault.id, fault.targets)
        params = fault.params | {name: heirs.keep("", own) for name, own in _target_params(fault).items()}
        rewritten.append(msgspec.structs.replace(fault, targets=targets, when=when, params=params))
    return rewritten


def with_scaled_params(fault: FaultSpec, scale: float) -> FaultSpec:
    """Returns the fault with its millisecond parameters multiplied by `scale`, clamped to their valid ranges."""
    bounds = FAULT_TYPES[fault.type].params
    times_ms = {
        name: round(max(bounds[name].low, min(bounds[name].high, value * scale)))
        for name, value in fault.params.items()
        if name.endswith("_ms")
    }
    return msgspec.structs.replace(fault, params=fault.params | times_ms)


def _scaled(fault: FaultSpec, scale: float) -> FaultSpec:
    """Returns the fault with its times, its trigger times, `copy_at_s` and `late_s` multiplied by `scale`."""
    when = fault.when
    if when is not None:
        least_s, most_s = WHEN_RANGES["within_s"]
        within_s = max(least_s, min(most_s, when.within_s * scale))
        # A blocking trigger must keep its place in its sequence, so it scales fully. Any other trigger aims at work
        # that longer timeouts do not slow down, so its delay never grows.
        after_ms = min(WHEN_RANGES["after_ms"][1], when.after_ms * (scale if when.blocks else min(1.0, scale)))
        when = msgspec.structs.replace(when, within_s=within_s, after_ms=float(after_ms))
    for_s = fault.for_s and round(fault.for_s * scale, 9)
    times_s = {name: fault.params[name] for name in (COPY_AT, LATE_S) if name in fault.params}
    params = fault.params | {name: min(round(value * scale, 9), ENDLESS_S) for name, value in times_s.items()}
    at_s, after_s = round(fault.at_s * scale, 9), round(fault.after_s * scale, 9)
    return msgspec.structs.replace(fault, at_s=at_s, after_s=after_s, for_s=for_s, when=when, params=params)


def load(path: Path) -> Schedule:
    """Reads and validates a complete schedule file, as `Schedule.save` writes it. Raises ScheduleError."""
    return parse(read(path), str(path))


def read(path: Path) -> str:
    """Returns the text of a schedule file. Raises ScheduleError if it is unreadable, special or too large."""
    try:
        # O_NONBLOCK, because opening a named pipe would otherwise block until it has a writer.
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb") as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise ScheduleError(f"{path}: a schedule must be a regular file")
            data = file.read(BYTES_MAX + 1)
        if len(data) > BYTES_MAX:
            raise ScheduleError(f"{path}: the file is too large for a schedule (over {BYTES_MAX >> 20} MB)")
        return _user_text.decode(data)
    except OSError as error:
        raise ScheduleError(f"{path}: {error.strerror}") from None


def decode(text: bytes | str, where: str) -> dict[str, Any]:
    """Parses a schedule's JSON into a dict without `schema`, and migrates a saved one. Raises ScheduleError."""
    problem = f"{where}: cannot read the schedule"

    def table_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        table: dict[str, Any] = {}
        for key, value in pairs:
            if key in table:  # `json` would keep the last value
                raise ScheduleError(f"{problem}: the key {key[:40]!r} appears twice in one object")
            table[key] = value
        return table

    try:
        document = json.loads(text, object_pairs_hook=table_of)
    except json.JSONDecodeError as error:
        hint = _user_text.syntax_hint(error.doc, error.lineno)
        raise ScheduleError(f"{problem}: invalid JSON at line {error.lineno}, column {error.colno}{hint}") from None
    except ScheduleError:
        raise
    except ValueError, RecursionError:  # thousands of digits or brackets
        raise ScheduleError(f"{problem}: invalid JSON") from None
    if not isinstance(document, dict) or not isinstance(document.get("faults"), list):
        raise ScheduleError(f'{where}: a schedule must be a JSON object with a "faults" list')
    if chain.KEY in document or document.keys() >= _SAVED_KEYS:
        try:
            chain.migrate(document, "schedule")
        except UnreadableFormat as error:
            raise ScheduleError(f"{where}: {error}. {error.remedy}") from None
    return document


def parse(text: bytes | str, where: str = "schedule") -> Schedule:
    """Parses and validates a saved schedule. Raises ScheduleError, prefixed with `where`, at the first mistake."""
    try:
        schedule = msgspec.convert(decode(text, where), Schedule)
    except msgspec.ValidationError as error:
        raise ScheduleError(f"{where}: {error}") from None
    except UnicodeEncodeError:
        raise ScheduleError(f"{where}: a string contains an unpaired Unicode surrogate, such as \\ud800") from None
    for index, fault in enumerate(schedule.faults):
        for mistake in fault_mistakes(fault):
            raise ScheduleError(f"{where}: faults[{index}] ({fault.id}): {mistake.field}: {mistake}")
    schedule = msgspec.structs.replace(schedule, faults=tuple(sorted(schedule.faults, key=lambda fault: fault.at_s)))
    for fault_id, key, message in mistakes(schedule):
        raise ScheduleError(": ".join(filter(None, (where, fault_id and f"fault {fault_id}", key, message))))
    return schedule


def mistakes(schedule: Schedule) -> Iterator[Mistake]:
    """Yields the schedule's validation errors, assuming that each fault is valid on its own."""
    ranges = [("seed", schedule.seed, 0, SEED_MAX), ("servers", schedule.servers, NO_QUORUM_MIN, SERVERS_MAX)]
    lengths_s = {FILE_KEYS.get(key, key): getattr(schedule, key) for key in ("time_unit_s", "duration_s", "limit_s")}
    lengths_s |= {f"waited_s: {name!r}": waited_s for name, waited_s in schedule.waited_s.items()}
    for key, number, least, most in ranges + [(key, s, 0, int(DURATION_MAX_S)) for key, s in lengths_s.items()]:
        if not least <= number <= most:
            yield Mistake("", key, f"must be between {least} and {most}, not {number}")
    if schedule.until not in ("", CONVERGED):
        yield Mistake("", "until", f"unknown condition {schedule.until!r}; use {CONVERGED!r}")
    if not 0 <= schedule.warm_up_s <= schedule.majority_at_s <= schedule.full_recovery_at_s <= schedule.duration_s:
        yield Mistake(
            "", "", "the phases must be in order: 0 <= calm_s <= majority_at_s <= everyone_at_s <= duration_s"
        )
    elif schedule.until and not _ascending(schedule.majority_at_s, schedule.full_recovery_at_s, schedule.duration_s):
        yield Mistake(
            "", "until", "each recovery phase must last longer than 0 s: majority_at_s < everyone_at_s < duration_s"
        )
    seen: dict[str, FaultSpec] = {}
    conditional = schedule.conditional
    for fault in schedule.faults:
        if fault.id in seen:
            yield Mistake("", "", f"two faults have the id {fault.id!r}")
        for reference in filter(None, map(target_lists.reference_of, _names(fault))):
            if problem := _dangling(reference, seen.get(reference.fault)):
                yield Mistake(fault.id, "targets", f"{reference}: {problem}")
        seen[fault.id] = fault
        yield from _late_end(schedule, fault, conditional)


def _late_end(schedule: Schedule, fault: FaultSpec, conditional: bool) -> Iterator[Mistake]:
    """Yields a mistake if the fault lasts beyond its phase or, in a `conditional` schedule, has no length."""
    if fault.for_s is None:
        key, end_s, phase, limit_s = "at_s", fault.latest_s, "everyone_at_s", schedule.full_recovery_at_s
    else:
        key, end_s, phase, limit_s = "for_s", schedule.end_s(fault), "majority_at_s", schedule.majority_at_s
    if end_s > limit_s + 1e-6:
        yield Mistake(fault.id, key, f"the fault lasts until {end_s:g} s, but must end by {phase} ({limit_s:g} s)")
    # At equal times, stops come before starts, so this fault would stop first (`nemesis.schedule_cursor`).
    elif conditional and not _ascending(fault.at_s, schedule.end_s(fault)):
        yield Mistake(fault.id, "", f"the fault must start before it ends at {schedule.end_s(fault):g} s")


def _dangling(reference: target_lists.FaultReference, earlier: FaultSpec | None) -> str | None:
    """Returns why a reference to the `earlier` fault (None if missing) selects no server, or None if it may."""
    if earlier is None:
        return f"no earlier fault has the id {reference.fault}"
    if not earlier.targets:
        return f"{earlier.id} has no targets"
    if len(FAULT_TYPES[earlier.type].parts(earlier, 3)) > 1:
        return f"{earlier.id} is a sequence of faults on different servers, so it cannot be used as a target"
    terms = target_lists.parse(earlier.targets)
    if earlier.type == ReplaceMember.name and ReplaceMember().takes_spare(earlier):
        terms *= 2  # it has two hosts: the host that leaves, and the spare host that joins
    if reference.position > len(terms) and target_lists.one_each(terms) and "@" not in earlier.targets:
        return f"{earlier.id} only targets {earlier.targets}"
    return None


def _ascending(*times_s: float) -> bool:
    """Returns True if the times are strictly increasing after rounding to microseconds."""
    return all(round(earlier, 6) < round(later, 6) for earlier, later in pairwise(times_s))
