"""Proposes a system file for servers whose log is unknown, from what they logged under a few faults.

The model.  A *trial* is a list of steps, such as "kill db1", each with the lines that followed it.  `wording` guesses
what each line means.  The patterns are then replayed with a run's own parser.  After each step that has a leader, that
server must lead, and each other one that is up and connected must follow.

The rules:

1.  A line that several servers log for one election does not mean "I lead".  If it names a server, that one leads.
2.  A pattern that makes the replay worse is left out.
3.  Followers that are misread would be accused of having no leader.  A candidate that loses may log nothing, and a
    trial need not show that.  So the file reads followers only if they name their leader, or their role in each line,
    and the replay allows it.  Otherwise it only reads where a leadership ends.
4.  The bound is DEADLINE_FACTOR times the slowest failover, since a split vote or a restart may take several rounds.
"""

from __future__ import annotations

import itertools
import json
import math
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Literal, NamedTuple

import tomli_w

from onethrone.harness.common.toml import Document
from onethrone.harness.systems.compose import wording
from onethrone.harness.systems.compose.log import MemberNames
from onethrone.harness.systems.compose.wording import Reading
from onethrone.harness.systems.containers import Service
from onethrone.harness.systems.interface import Node
from onethrone.harness.systems.logs.log_parsing import printable
from onethrone.harness.systems.reports import StateReport
from onethrone.harness.systems.toml_system import placeholders
from onethrone.harness.systems.toml_system.log import PatternLogParser
from onethrone.harness.systems.toml_system.patterns import PatternSet

DEADLINE_FACTOR, DEADLINE_MIN_S = 5, 10
UNMEASURED_DEADLINE_S = 30
"""The bound if the trial saw no failover."""
SHAPES_MAX = 2000
"""Maximum number of differently worded lines that are kept of one member."""
WORDINGS_MAX = 20
"""Maximum number of lines that are kept of one state of a member."""
PATTERNS_MAX = 8
"""Maximum number of patterns under one key."""
QUOTED = 2
"""Maximum number of lines that are quoted above a pattern."""

_KEYS = ("leads", "follows", "no_leader", "steps_down", "epoch", "alias")
_UNCAPTURED = "{}"
_HEADING = """\
# Onethrone generated this file from what your servers logged while it killed and restarted them.
# The values are guesses, so review them before you trust a verdict. docs/compose.md describes the keys.
#"""


class Line(NamedTuple):
    """A line that seems to be about the election."""

    member: str
    reading: Reading


@dataclass
class Step:
    """What was done to a member, and what followed.  `failover_s` is how long it took until another one led."""

    action: Literal["boot", "kill", "restart", "isolate", "heal"]
    member: str = ""
    lines: list[Line] = field(default_factory=list)
    failover_s: float | None = None

    @property
    def away(self) -> str:
        """The member that is down or cut off meanwhile."""
        return self.member if self.action in ("kill", "isolate") else ""


class Pattern(NamedTuple):
    """An entry of `[patterns]`."""

    key: str
    text: str


class Trial:
    """What the members log, step by step.  `members` and `nodes` are by host."""

    def __init__(self, members: Mapping[str, Service], nodes: Mapping[str, Node]) -> None:
        self.members, self.nodes = members, nodes
        self.steps = [Step("boot")]
        self._host_of = lru_cache(MemberNames(members, nodes, {member: [member] for member in members}).host_of)
        self._reader = wording.Reader({name for one in members.values() for name in (one.name, *one.aliases)})
        self._shapes: dict[str, dict[str, tuple[str, Reading | None]]] = {member: {} for member in members}
        """One line of each wording, since a log repeats itself."""
        self._latest: dict[str, list[object]] = defaultdict(list)

    def begin(self, step: Step) -> None:
        """The lines from now on belong to this step."""
        self.steps.append(step)
        self._latest.clear()

    def feed(self, member: str, line: str) -> bool:
        """Read a member's next line.  Returns whether it may be news about the election."""
        reading, shapes = self._reader.read(line), self._shapes[member]
        if len(shapes) < SHAPES_MAX:
            shapes.setdefault(re.sub(r"\d{3,}|\d+(?=[:.]\d)|(?<=\d[:.])\d+", "", line), (line, reading))
        if reading is None:
            return False
        latest, state = self._latest[member], (reading.key, reading.epoch, reading.leader)
        is_news = not latest or latest[0] != state
        latest[:1] = [state]
        if is_news:
            del latest[1:]
        if (words := [token.word for token in reading.tokens]) not in latest and len(latest) < WORDINGS_MAX:
            latest.append(words)
            self.steps[-1].lines.append(Line(member, reading))
        return is_news

    @property
    def has_epochs(self) -> bool:
        """Whether a line has said that its server leads in some epoch."""
        return any(_is_claim(line) and line.reading.epoch for step in self.steps for line in step.lines)

    def has_logged(self, member: str) -> bool:
        """Whether it has printed anything."""
        return bool(self._shapes[member])

    # ---- who leads ---------------------------------------------------------------------------------------------------

    def leaders(self) -> list[str]:
        """The leader at the end of each step, as the lines claim; empty where there is none."""
        leaders, leader, groups, ids = [], "", self._groups(), self._ids()[0]
        shared = {text for text, lines in groups.items() if self._is_shared(lines)}
        has_phrase = any(_is_claim(line) and text not in shared for text, lines in groups.items() for line in lines)
        for step in self.steps:
            claims = []
            for number, (member, reading) in enumerate(step.lines):
                is_own = reading.key == "leads" and reading.shape not in shared
                named = self._member_named(reading.leader, ids) if reading.shape in shared else ""
                if ((is_own and not (reading.is_label and has_phrase)) or (named == member and not has_phrase)) and (
                    member != step.away
                ):
                    claims.append((reading.epoch or 0, number, member))
            leader = max(claims)[2] if claims else "" if leader == step.away else leader
            leaders.append(leader)
        return leaders

    def _groups(self) -> dict[str, list[Line]]:
        groups = defaultdict(list)
        for line in (line for step in self.steps for line in step.lines):
            groups[line.reading.shape].append(line)
        return groups

    def _is_shared(self, lines: Sequence[Line]) -> bool:
        """Rule 1.  Two real leaders in one epoch are rare, so most elections decide."""
        own, elections = {id(line) for line in lines}, defaultdict(set)
        for number, step in enumerate(self.steps):
            for member, reading in (line for line in step.lines if id(line) in own and line.member != step.away):
                if self._member_named(reading.leader, {}) not in ("", member):
                    return True
                if reading.epoch is not None or reading.leader or step.action == "boot":
                    elections[number, reading.leader if reading.epoch is None else reading.epoch].add(member)
        return 3 * sum(len(members) > 1 for members in elections.values()) >= len(elections) > 0

    def _member_named(self, name: str, ids: Mapping[str, str]) -> str:
        return name and (ids.get(name) or self._host_of(name, "") or "")

    def _ids(self) -> tuple[dict[str, str], str]:
        """The member of each id by which the lines name a leader, and a pattern that captures a server's own."""
        used = {line.reading.leader for step in self.steps for line in step.lines} - {""}
        used = {name for name in used if not self._member_named(name, {})}
        for text in dict.fromkeys(self._id_patterns(used)):
            found = {
                member: {match["alias"] for line, _ in shapes.values() if (match := re.search(text, line))}
                for member, shapes in self._shapes.items()
            }
            ids = {own.pop(): member for member, own in found.items() if len(own) == 1}
            if len(ids) == len(self.members):
                return ids, text
        numbers = {match[0]: member for member in self.members if (match := re.search(r"\d+(?=\D*$)", member))}
        return numbers if used and len(numbers) == len(self.members) else {}, ""

    def _id_patterns(self, used: set[str]) -> Iterator[str]:
        for shapes in self._shapes.values():
            for line, _ in itertools.islice(shapes.values(), 20):
                tokens = self._reader.tokens(line)
                for index in (index for index, (_, start, end) in enumerate(tokens) if line[start:end] in used):
                    for before, after in ((1, 1), (2, 1), (1, 0), (0, 1)):
                        indexes = range(max(0, index - before), min(len(tokens), index + after + 1))
                        if index == 0 or not re.fullmatch("term|epoch|from|to|for|port|#", tokens[index - 1].word):
                            yield wording.pattern_of(line, tokens, indexes, {index: "(?P<alias>{})"})

    # ---- the patterns ------------------------------------------------------------------------------------------------

    def patterns(self) -> tuple[str, list[Pattern], bool]:
        """The file's `id`, its patterns, and whether they explain every step.  There are none without a leader."""
        (ids, alias), leaders = self._ids(), self.leaders()
        forms = ("{sid}", "{index}")
        identity = next((form for form in forms if ids == {self._filled(form, m): m for m in self.members}), "{host}")
        leads = self._leads(identity)
        if not leads:
            return identity, [], False
        aliases = [Pattern("alias", alias)] if alias and identity == "{host}" else []
        best: tuple[int, list[Pattern]] | None = None
        labels = [one for step in self.steps for _, one in step.lines if one.key == "follows" and one.is_label]
        has_labels = len({tuple(token.word for token in one.tokens) for one in labels}) > len(
            {one.shape for one in labels}
        )
        for style in ("leaders", "roles", "ends"):
            chosen = [*leads, *(aliases if style == "leaders" else ()), *self._others(style, ids)]
            for pattern in chosen[len(leads) :]:  # rule 2
                fewer = [one for one in chosen if one != pattern]
                if self.mistakes(identity, fewer, leaders) < self.mistakes(identity, chosen, leaders):
                    chosen = fewer
            if style != "ends" and not has_labels and not any("(?P<leader>" in text for _, text in chosen):
                continue
            if best is None or self.mistakes(identity, chosen, leaders) < best[0]:
                best = self.mistakes(identity, chosen, leaders), chosen
        assert best is not None
        return identity, best[1], best[0] == 0

    def _leads(self, identity: str) -> list[Pattern]:
        """The lines in which a server says that it leads.  Without any, those in which it names itself."""
        groups = [(lines[0].reading, self._is_shared(lines)) for lines in self._groups().values()]
        own = [reading for reading, is_shared in groups if reading.key == "leads" and not is_shared]
        if phrases := [reading for reading in own if not reading.is_label]:
            with_epochs = [reading for reading in phrases if reading.epoch is not None]
            return _entries("leads", [self._narrow(reading) for reading in with_epochs or phrases])
        if own:
            return _entries("leads", [reading.pattern(_UNCAPTURED) for reading in own])
        texts = []
        for reading in (reading for reading, is_shared in groups if is_shared and reading.leader):
            forms = [
                form for form in ("{id}", "{host}", "{address}") if self._has_value(form, identity, reading.leader)
            ]
            texts += [reading.pattern(form + r"\b") for form in forms[:1]]
        return _entries("leads", texts)

    def _has_value(self, form: str, identity: str, value: str) -> bool:
        return any(self._filled(form, member, identity) == value for member in self.members)

    def _narrow(self, reading: Reading) -> str:
        """The shortest pattern for a claim to lead that matches no line with another meaning."""
        every = [shape for shapes in self._shapes.values() for shape in shapes.values()]
        others = [line for line, other in every if other is None or other.key != "leads"]
        texts = [reading.pattern(_UNCAPTURED, margin) for margin in range(5)]
        return next((text for text in texts if not any(re.search(text, line) for line in others)), texts[0])

    def _others(self, style: str, ids: Mapping[str, str]) -> list[Pattern]:
        """All but `leads`, in one of the three styles of rule 3."""
        texts = defaultdict(list)
        for lines in self._groups().values():
            reading, key = lines[0].reading, lines[0].reading.key
            if key == "leads" and not (reading.leader and self._is_shared(lines)):
                continue
            if key == "leads" or (key == "follows" and reading.leader and not reading.is_label):
                if style == "leaders" and self._is_shared(lines):
                    texts["follows"].append(reading.shape)
                if key == "leads" or any(member == self._member_named(one.leader, ids) for member, one in lines):
                    continue  # the leader logs it, too
            if key == "follows" and style == "leaders" and reading.leader:
                texts[key].append(reading.shape)
            else:
                texts["steps_down" if key != "epoch" and style == "ends" else key].append(reading.pattern(_UNCAPTURED))
        return [pattern for key in _KEYS for pattern in _entries(key, texts[key])]

    def _filled(self, text: str, member: str, identity: str = "{host}") -> str:
        return placeholders.fill(text, self._values(member, identity))

    def _values(self, member: str, identity: str) -> dict[str, str]:
        node = self.nodes[member]
        values = {"host": member, "sid": str(node.sid), "index": str(node.sid - 1), "address": node.address}
        return values | {"id": placeholders.fill(identity, values)}

    def _pattern_set(self, identity: str, patterns: Sequence[Pattern], member: str) -> PatternSet:
        sources, values = (
            {key: [text for own, text in patterns if own == key] for key in _KEYS},
            self._values(member, identity),
        )
        return PatternSet("patterns", sources, lambda text, quote: placeholders.fill(text, values, quote))

    def mistakes(self, identity: str, patterns: Sequence[Pattern], leaders: Sequence[str]) -> int:
        """How often the replay leaves a member in the wrong state at the end of a step."""
        ids = {member: [self._filled(identity, member)] for member in self.members}
        names, none = MemberNames(self.members, self.nodes, ids), PatternSet("poll", {})
        parsers = {
            member: PatternLogParser(
                member, names, self._pattern_set(identity, patterns, member), none, none, started=True
            )
            for member in self.members
        }
        for member, shapes in self._shapes.items() if any(key == "alias" for key, _ in patterns) else ():
            for line, _ in shapes.values():
                list(parsers[member].parse(line))
            parsers[member].restart()
        has_roles = any(key in ("follows", "no_leader") for key, _ in patterns)
        states: dict[str, StateReport] = {}
        mistakes = 0
        for step, leader in zip(self.steps, leaders, strict=True):
            if step.action == "restart":
                parsers[step.member].restart()
                states.pop(step.member, None)
            for member, reading in step.lines:
                states.update((member, one) for one in parsers[member].parse(reading.line) if type(one) is StateReport)
            for member in self.members.keys() - {step.away} if leader else ():
                state, role = states.get(member), "LEADING" if member == leader else "FOLLOWING"
                is_right = state is not None and state.role == role and state.leader in (None, ids[leader][0])
                mistakes += not (is_right or (state is None and not has_roles and member != leader))
        return mistakes

    def matched(self, identity: str, pattern: Pattern) -> list[str]:
        """Some lines that a pattern matches, each after its member."""
        lines = []
        for member, shapes in self._shapes.items():
            own = self._pattern_set(identity, [pattern], member)
            lines += [f"{member}: {printable(line)}" for line, _ in shapes.values() if own.match_line(line)][:1]
        return lines[:QUOTED]


def _is_claim(line: Line) -> bool:
    return line.reading.key == "leads" and not line.reading.is_label


def _entries(key: str, texts: Sequence[str]) -> list[Pattern]:
    """The first pattern that matches a line counts, so those that capture more come first."""
    ordered = sorted(dict.fromkeys(texts), key=lambda text: -text.count("(?P<"))
    stems = [(text.removesuffix(r"\b"), text.count("(?P<"), text) for text in ordered]
    covered = {
        text
        for text in ordered
        for stem, captures, other in stems
        if text != other and text.startswith(stem) and captures == text.count("(?P<")
    }
    return [Pattern(key, text) for text in ordered if text not in covered][:PATTERNS_MAX]


def system_file(trial: Trial, keys: Document, *, has_reader: bool = False) -> tuple[str, list[str]]:
    """The text of a system file with these further keys, and sentences on what the trial showed.

    With `has_reader`, a known format reads the log, and only the bound is missing.  No text if nothing shows a leader.
    """
    identity, patterns, is_consistent = ("{host}", [], True) if has_reader else trial.patterns()
    if not (patterns or has_reader):
        return "", []
    slowest_s = max((step.failover_s for step in trial.steps if step.failover_s), default=0.0)
    findings = [
        *([f"The slowest failover took {slowest_s:.1f} s."] if slowest_s else []),
        *_missed_failovers(trial)[:1],
    ]
    findings += [] if is_consistent else ["These patterns misread some of the events, so review them carefully."]
    own = {"members": [one.name for one in trial.members.values()], "detect_s": max(1, math.ceil(slowest_s))}
    own |= {} if identity == "{host}" else {"id": identity}
    rest = {key: value for key, value in keys.items() if key not in ("guarantees", "patterns")}
    lines = [_HEADING, *(f"# {finding}" for finding in findings), "", tomli_w.dumps({"compose": ""} | own | rest)]
    lines += ["[patterns]", *_pattern_lines(trial, identity, patterns)] if patterns or "patterns" in keys else []
    chosen = {pattern.key for pattern in patterns}
    lines.append(tomli_w.dumps({key: value for key, value in keys.get("patterns", {}).items() if key not in chosen}))
    has_epochs = all("(?P<epoch>" in text for key, text in patterns if key == "leads")
    deadline_s = (
        max(DEADLINE_MIN_S, 5 * math.ceil(DEADLINE_FACTOR * slowest_s / 5)) if slowest_s else UNMEASURED_DEADLINE_S
    )
    source = f"at least {DEADLINE_FACTOR} times the slowest failover" if slowest_s else "just a default"
    lines += ["[guarantees]", f"# The failover deadline (convergence) is {source}. Adjust it to match your timeouts."]
    lines += (
        []
        if has_epochs
        else ["# To check unique-leader, log the term in the line that `leads` matches, and capture it."]
    )
    guarantees = ({"unique-leader": "always"} if patterns and has_epochs else {}) | {"convergence": f"{deadline_s}s"}
    return "\n".join([*lines, tomli_w.dumps(guarantees | keys.get("guarantees", {}))]), findings


def _missed_failovers(trial: Trial) -> list[str]:
    leaders, done = trial.leaders(), {"kill": "killed", "isolate": "isolated"}
    return [
        f"After the leader {step.member} was {done[step.action]}, no other member logged that it became leader."
        for step, before, after in zip(trial.steps[1:], leaders, leaders[1:], strict=False)
        if step.away and step.away == before and not after
    ]


def _pattern_lines(trial: Trial, identity: str, patterns: Sequence[Pattern]) -> Iterator[str]:
    for key in (key for key in _KEYS if any(pattern.key == key for pattern in patterns)):
        yield f"{key} = ["
        for pattern in (pattern for pattern in patterns if pattern.key == key):
            yield from (f"    # {line}" for line in trial.matched(identity, pattern))
            yield f"    {json.dumps(pattern.text)}," if "'" in pattern.text else f"    '{pattern.text}',"
        yield "]"
