r"""Guesses what a line of an unknown log says about an election, and writes a pattern for such lines.

A line is first reduced to plain words, so that text, key=value and JSON logs are all read the same way. A number is
`#`, and a server's name, address or long id is `@`.  The first of `_PHRASES` that is in those words gives the line its
meaning.  The pattern is the original text of that phrase, of the epoch and of the leader, and no more.

    {"ts":"10:00:01","msg":"becameFollower","leader":"db2","term":7}        msg became follower leader @ term #

The words alone can mislead, so `proposal` tries each pattern against what really happened.

>>> reading = LineInterpreter(["db1", "db2"]).read("10:00:01 [db1] term=7 retries=0 now following db2")
>>> reading.key, reading.epoch, reading.leader, reading.pattern()
('follows', 7, 'db2', '\\bterm=(?P<epoch>\\d+).*?\\bfollowing (?P<leader>db\\d+)')
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

LINE_MAX = 1000
"""Maximum number of characters of a line that are read."""

_NOISE = r"\x1b\[[\d;]*m|\d{1,4}[-/:]\d\d[-/:]\d[\d:.,/TZ+-]*|[\w/-]+\.(?:go|py|rs|java|cc|cpp|c|js|ts|ex|kt):\d+"
_ID = r"\d+(?:\.\d+){3}|\b(?=[a-f-]*\d)(?=[\d-]*[a-f])[0-9a-f][0-9a-f-]{5,}\b"
_LEADER, _FOLLOWER = "leader|master|primary|coordinator", "follower|backup|standby"
_ANY_ROLE = f"{_LEADER}|{_FOLLOWER}|candidate"
_ROLE = rf"(?P<role>{_ANY_ROLE})(?! false)(?: true)?"
_FILL = r"(?: (?:the|a|an|new|now|as|be|cluster|raft|state|role))*"
_CHANGE = r"(?:transition|convert|switch|chang|revert|mov|step|fall|turn|return|promot|demot|go)\w*"
_SERVER = r"(?: (?:node|server|peer|replica|member|id|n|s))*"
_PHRASES = (
    ("role", rf"(?:{_ANY_ROLE}) to{_FILL} {_ROLE}"),
    ("role", rf"(?:{_CHANGE}(?: \S+){{0,4}}?|state|role) to{_FILL} {_ROLE}"),
    ("steps_down", r"step\w* down|stepdown|(?:los\w+|resign\w*|relinquish\w*|giving up)(?: \w+)? leadership"),
    ("steps_down", r"leadership lost|no longer(?: the)? leader"),
    (
        "role",
        rf"(?:bec[ao]m\w+|elected|enter\w*|now|am|i m|is|(?:start|act|runn)\w* as|new state|new role){_FILL} {_ROLE}",
    ),
    (
        "no_leader",
        rf"no leader|lost(?: \w+){{0,3}} leader|leader{_SERVER}(?: [#@])? (?:lost|timed out|is dead|is down)",
    ),
    ("leads", r"w[oi]ns?(?: \w+){0,2} election|election(?: \S+){0,3} won|leading|leads|leadership (?:acquired|gained)"),
    ("leads", r"(?:acquir\w+|gain\w*|assum\w+|took|tak\w+)(?: over| the)? leadership|leader elected|new leader"),
    ("no_leader", r"(?:start|begin|initiat|trigger|call)\w*(?: \w+){0,2} (?:election|campaign)(?! tim| loop| thread)"),
    ("no_leader", r"election started|campaigning"),
    ("follows", r"follow(?:s|ing)"),
    ("label", rf"(?<!old )(?<!prev )(?<!from )(?:state|role|status)(?: changed?)? {_ROLE}"),
    ("epoch", r"vot(?:ed|ing) for|grant\w*(?: \w+)? vote|vote granted|(?:updat|advanc|bump)\w*(?: \w+){0,2} term"),
)
"""`role` and `label` stand for the key of the role that they name.  A `label` says in which role a line was logged."""
_CUE = re.compile(f"{_ANY_ROLE}|lead|follow|elect|campaign|step|vot|term|recogni", re.IGNORECASE)
_NEGATION = re.compile(
    r"\b(?:not|cannot|can t|never|fail\w*|reject\w*|den(?:y|ied|ying)|refus\w*|ignor\w*|stale|redirect\w*|forward\w*"
    r"|wait\w*|try\w*|attempt\w*|pre ?vote|pre ?candidate)\b"
)
_NAMED = (
    rf"(?:follow(?:s|ing|er of)|recogni[sz]\w+|led by)(?: (?:the|of|new|current|leader))*{_SERVER} (?P<slot>[#@])",
    *(
        rf"(?<!old )(?<!prev )(?:{_LEADER}){between} (?P<slot>[#@])(?!(?: #| of #)? vote)"
        for between in (
            "(?: id)?",
            rf"(?: (?:is|now|change\w*|elected|found|detected|set|addr\w*|from \S+|to))*{_SERVER}",
        )
    ),
)
_NAME_BEFORE_PHRASE = re.compile(r"(?P<slot>[#@])(?: #)?(?: (?:has|was|is|been))* $")
_EPOCH = re.compile(
    r"(?<!last )(?<!prev )(?<!log )(?<!old )(?<!previous )"
    r"\b(?:term|epoch|ballot|view|round|generation|T)(?: (?:is|to|now|number|from|changed|updated))*(?: # to)? #"
)
_CONNECTIVES = frozenset({"in", "for", "at", "of", "on", "the", "with", "new", "term", "node", "#", "@"})


class Token(NamedTuple):
    """A word, number (`#`) or server name (`@`), with its start and end offsets in the line."""

    word: str
    start: int
    end: int


@dataclass(frozen=True)
class Reading:
    """The likely meaning of a log line. The ranges and the slots are indexes of `tokens`.

    Attributes:
        key: The key of `[patterns]` that fits it.
        is_label: Whether it only shows the role in which it was logged.
        parts: The phrase, and what surrounds the slots.
        leader_slot: The server that it calls the leader.  In a line of `leads`, that may be its own.
    """

    line: str
    tokens: Sequence[Token]
    key: str
    is_label: bool
    parts: Sequence[range]
    epoch_slot: int | None
    leader_slot: int | None

    @property
    def epoch(self) -> int | None:
        """The epoch in the line, or None if it has none."""
        return None if self.epoch_slot is None else int(self._text(self.epoch_slot))

    @property
    def leader(self) -> str:
        """The name of the server that the line calls leader, or "" if there is none."""
        return "" if self.leader_slot is None else self._text(self.leader_slot)

    @cached_property
    def shape(self) -> str:
        """The line's default pattern, which is the same for all lines with the same wording."""
        return self.pattern()

    def _text(self, index: int) -> str:
        """Returns the original text of the token at `index`."""
        return self.line[self.tokens[index].start : self.tokens[index].end]

    def pattern(self, leader: str = "(?P<leader>{})", margin: int = 0) -> str:
        """Returns a regular expression for lines like this one, with `margin` extra words around the key phrase.

        `leader` is the template for the leader's name. The `{}` in it is replaced with a pattern for such names.
        """
        slots = {self.epoch_slot: "(?P<epoch>{})", self.leader_slot: leader}
        start = self.parts[0][0]
        if not self.is_label and re.match(
            f"({_ANY_ROLE}) to ", " ".join(token.word for token in self.tokens[start : start + 3])
        ):
            roles = dict.fromkeys(["leader", "candidate", "follower", self.tokens[start].word])
            slots[start] = f"(?i:{'|'.join(roles)})"  # the trial may not have shown each change
        first, last = self.parts[0][0] - margin, self.parts[0][-1] + margin
        chosen = {index for part in (*self.parts, range(first, last + 1)) for index in part}
        indexes = sorted(chosen.intersection(range(len(self.tokens))))
        pattern = pattern_of(self.line, self.tokens, indexes, slots)
        match = re.search(pattern, self.line)
        if self.epoch is not None and match and match["epoch"] != self._text(self.epoch_slot or 0):
            return pattern_of(self.line, self.tokens, range(indexes[0], indexes[-1] + 1), slots)
        return pattern


def pattern_of(line: str, tokens: Sequence[Token], indexes: Sequence[int], slots: dict[int | None, str]) -> str:
    """Returns a regular expression that matches the tokens at `indexes` in a line.

    `slots` maps a token's index to a template, such as a named group, whose `{}` is replaced with the token's pattern.
    """
    pattern, before = "", None
    for index in indexes:
        gap = range(before + 1, index) if before is not None else None
        is_joined = gap is not None and len(gap) <= 3 and all(tokens[one].word in _CONNECTIVES for one in gap)
        included = [*gap, index] if gap is not None and is_joined else [index]
        for one in included:
            word, start, end = tokens[one]
            between = line[tokens[one - 1].end : start] if is_joined else ""
            if not is_joined or re.search(_NOISE, between):
                pattern += (".*?" if pattern else "") + _start_of_word(line[:start])
            else:
                pattern += _literal(between)
            form = _form(line[start:end]) if word in "#@" else _literal(line[start:end])
            pattern += slots.get(one, "{}").replace("{}", form)
        before = index
    is_open = tokens[indexes[-1]].word not in "#@" and not re.match(r"\w", line[tokens[indexes[-1]].end :])
    return pattern + (r"\b" if is_open or "{id}" in slots.get(indexes[-1], "") else "")


def _start_of_word(before: str) -> str:
    """Returns a pattern that anchors a token at the start of its word, given the text `before` the token.

    This keeps `term` from matching `lastTerm`. The word boundary is left out after noise such as a color code.
    """
    word = re.split(r"\W", plain := re.sub(_NOISE, "\0", before))[-1]
    return ("" if plain.removesuffix(word).endswith("\0") else r"\b") + re.sub(r"\d+", r"\\d+", word)


def _literal(text: str) -> str:
    """Returns a regular expression for this text, in which runs of spaces and non-ASCII characters may vary."""
    escaped = re.sub(r"[\\.^$*+?()\[\]{}|]", r"\\\g<0>", text)
    return re.sub(r"\s{2,}|[^\S ]|[^ -~]", lambda match: r"\s+" if match[0].isspace() else ".", escaped)


def _form(value: str) -> str:
    """Returns a regular expression for values of the same form as this number, hexadecimal ID or server name."""
    if re.fullmatch(r"[0-9a-f-]{6,}", value) and not value.isdigit():
        return "[0-9a-f-]+"
    return re.sub(r"\d+", r"\\d+", _literal(value)) if re.search(r"\d", value) else r"[\w.-]+"


class LineInterpreter:
    """Guesses the meaning of log lines from servers with the given names."""

    def __init__(self, names: Collection[str]) -> None:
        own = "|".join(map(re.escape, sorted(names, key=len, reverse=True)))
        self._token = re.compile(
            rf"(?P<noise>{_NOISE})|(?P<name>(?<![A-Za-z0-9])(?:{own})(?![A-Za-z0-9])|{_ID})|(?P<none>(?<=[=: ])-1\b)"
            r"|(?P<number>\d+)|(?P<to>-+>|=+>|→)|(?P<T>\bT(?=\d))|[A-Z]+(?![a-z])|[A-Z]?[a-z]+"
        )

    def tokens(self, line: str) -> list[Token]:
        """Splits a line into tokens, skipping timestamps, color codes and source code locations."""
        words = {"name": "@", "number": "#", "none": "none", "to": "to", "T": "T"}
        matches = (match for match in self._token.finditer(line, 0, LINE_MAX) if match.lastgroup != "noise")
        return [Token(words.get(one.lastgroup or "", one[0].lower()), *one.span()) for one in matches]

    def read(self, line: str) -> Reading | None:
        """Returns the likely meaning of a line, or None if it does not seem to be about an election."""
        tokens = self.tokens(line) if _CUE.search(line, 0, LINE_MAX) else []
        text = " ".join(token.word for token in tokens)
        epoch = max(_epochs(line, tokens, text), key=lambda part: int(line[slice(*tokens[part[-1]][1:])]), default=None)
        named = next(filter(None, (re.search(rf"\b{form}", text) for form in _NAMED)), None)
        key, phrase, is_label = _meaning(line, tokens, text)
        if key in ("", "epoch") and named and (epoch or not re.search(r"\b(from|to|for) $", text[: named.start()])):
            key, phrase = "follows", _range(text, *named.span())
        if not phrase or (key == "epoch" and not epoch):
            return None
        if _NEGATION.search(text) and key not in ("steps_down", "no_leader") and not (key == "follows" and not named):
            return None
        if key == "leads" and not is_label:
            named = named or _NAME_BEFORE_PHRASE.search(" ".join(token.word for token in tokens[: phrase[0]]) + " ")
        slot = _range(text, *named.span("slot"))[0] if named and key in ("leads", "follows") else None
        slot = None if epoch and slot == epoch[-1] else slot
        around = _range(text, *named.span()) if named and slot is not None else None
        parts = [part for part in (phrase, epoch, around) if part]
        return Reading(line, tokens, key, is_label, parts, epoch[-1] if epoch else None, slot)


def _range(text: str, start: int, end: int) -> range:
    """Converts character offsets in the space-separated token `text` into a range of token indexes."""
    return range(text.count(" ", 0, start), text.count(" ", 0, len(text[:end].rstrip())) + 1)


def _epochs(line: str, tokens: Sequence[Token], text: str) -> Iterator[range]:
    """Yields the token range of each phrase such as "term 7", unless the number has 20 digits or more."""
    for match in _EPOCH.finditer(text):
        part = _range(text, *match.span())
        if tokens[part[-1]].end - tokens[part[-1]].start < 20:
            yield part


def _meaning(line: str, tokens: Sequence[Token], text: str) -> tuple[str, range | None, bool]:
    """Returns the line's `[patterns]` key, the token range of its key phrase, and whether that is only a role label.

    The key is "" if no phrase matches. If a line has two role changes, the last one is used.
    """
    for kind, phrase in _PHRASES:
        if kind == "label" and (index := next(_labels(line, tokens), None)) is not None:
            return _key_of(tokens[index].word), range(index, index + 1), True
        if matches := list(re.finditer(rf"\b(?:{phrase})\b", text)):
            match = matches[0 if kind == "label" else -1]
            key = _key_of(match["role"]) if kind in ("role", "label") else kind
            return key, _range(text, *match.span()), kind == "label"
    return "", None, False


def _labels(line: str, tokens: Sequence[Token]) -> Iterator[int]:
    """Yields the indexes of role names that are used as labels, such as `[leader]` or `FOLLOWER`."""
    for index, (word, start, end) in enumerate(tokens):
        is_enclosed = re.search(r"[\[(|</:,] *$", line[:start]) and re.match(r" *[\])|>/,]", line[end:])
        is_shouted = line[start:end].isupper() and not re.search(r"\w", line[:start][-1:] + line[end : end + 1])
        if word in ("leader", "follower", "candidate") and (is_enclosed or is_shouted):
            yield index


def _key_of(role: str) -> str:
    """Returns the `[patterns]` key for a role name: "leads", "follows", or "no_leader" for a candidate."""
    if role == "candidate":
        return "no_leader"
    return "leads" if re.fullmatch(_LEADER, role) else "follows"
