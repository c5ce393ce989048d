"""Which values of a Compose project are secrets, and how they stay out of what a run writes.

A value *from outside* is one that the Compose files do not contain: that of a variable, of `.env` or an `env_file`, or
of an `environment` entry that is passed through.  The rules:

1.  A value from outside is a secret, unless it is plainly harmless.  Then the run's copy has it, and reproduces it.
2.  It is never harmless if its name suggests a secret.  Otherwise it is if it says where things run (an image, a host's
    name, a path), if it has only numbers and words that the files contain, or if its name suggests a setting and
    nothing in it looks like a key.
3.  The content of an entry of `secrets` is always a secret.
4.  In the run's copy, a secret is `${NAME}`.  Whoever runs that copy sets the variable.
5.  Servers print what they parsed, so the parts of a secret are masked too: a password in a URL or after a user's name,
    the value of a key whose name suggests a secret, an item of a list of secrets, and any word that looks random.
6.  What logs need is not masked, since patterns read them: a word of the files or of an election, a path, and a plain
    value under a name such as `host` or `DB_USER`.

>>> [is_harmless(*each, {"db"}) for each in [("PEERS", "http://db:80"), ("X", "hunter2"), ("DB_PASSWORD", "db")]]
[True, False, False]
>>> sorted(to_mask({"CONN": "host=pg01.example.com password=tiger"}, {})["CONN"])
['host=pg01.example.com password=tiger', 'tiger']
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any
from urllib.parse import unquote

from onethrone.harness import masking

_SECRET_NAME = re.compile(
    r"secret|(?<!by)pass(?!ed|ive)|.pwd|(?<![a-z])(pw|pin|psk|sig|jwt)(?![a-z])|token|key|cred|auth|salt|cookie|priv"
    r"|webhook|bearer|signature",
    re.I,
)
_SETTING_NAME = re.compile(
    r"(^|_)(name|version|tag|level|mode|state|timeout|interval|ms|size|bytes|limit|count|hosts?|dir|home|path)$|^pwd$",
    re.I,
)
_DESCRIPTIVE_NAME = re.compile(
    r"(file|dir|type|mode|method|mechanism|protocol|provider|class|prefix|timeout|ttl"
    r"|^(?!.*(secret|pass|pw|token|keys?(?![a-z])|cred|salt|cookie)).*"
    r"(name|user|host|server|node|peer|member|addr|address|endpoint|domain|url|uri|port|db|database|keyspace|source"
    r"|env|environment|profile|region|zone|role|set))s?([_.]\d+)?$",
    re.I,
)
"""`KEY_FILE` and `AUTH_HOST` only describe a secret, but `PASSWORD_DB` is one."""
_SWITCH = re.compile(r"true|false|yes|no|on|off|none|[01]?", re.I)
_PLAIN_WORD = re.compile(
    r"v?\d{1,5}(ms|[smhkg]b?)?|https?|tcp|localhost|true|false|yes|no|on|off|new|existing|debug|info|warn|error"
    r"|leader|follower|candidate|primary|secondary|master|replica|standby|server|controller|broker|cluster|raft|term"
    r"|(lead|follow|look|elect|vot|promot|demot|observ|start|stopp?)(e?[sd]?|ing|ers?|ion)|epoch|quorum|member|ready|basic|bearer",
    re.I,
)
"""Masking one of these in a log could hide who leads."""
_WORD = re.compile(r"[^\W_]+")
_REFERENCE = re.compile(r"\$\$|\$\{?(\w+)")
_PLACEHOLDER = re.compile(r"\$\$|\$\{(\w+)\}")
_PAIR = re.compile(
    r"""(?<![\w.-])(?=([\w.-]+)(["']?[ \t]*[=:>]\s*|[ \t]+)"""
    r"""(?:"((?:\\.|[^"\\])*)"|'([^']*)'|\{([^{}"]*)\}|(\S{1,999})))"""
)
"""A key, a separator and a value, which may be quoted.  Matches overlap, since a value may hold further pairs."""
_LOGIN = re.compile(
    r"(?:://|(?<![^\s,;=\"']))[\w.%+-]*:(?!//)(?=(\S{1,999})@)(?:\w+:\w+:\w+/)?([^\s@]*)"
    r"|(?:https?|nats)://([^\s/:@]{8,})@"
    r"|(?<!\S)(?:-u|--user)[ =][\w.@-]+:(\S+)|(?<!\S)-p(?![a-z.-]+(?![^\s=]))([^\s=]+)"
)
"""The password of a URL or a DSN (Oracle's too), up to the last `@` and up to the first; a token in place of a user;
and the passwords of `-u user:PASSWORD` and `-pPASSWORD`."""
_ADDRESS = re.compile(
    r"(?:://|@)(?:tcp\()?[\w.-]++(?![^\s/,]*@)|(?<![\w.-])[a-z0-9.-]+(?::\d{2,5}|\.[a-z]{2,8})(?![\w@-])"
)
_KEY_OR_FLAG = re.compile(r"(?<![\w.-])[\w.-]+=(?=[^\s=,;\"'])|(?<!\S)-(?:XX:[+-]?)?[\w.-]+")
_TOKENS = (re.compile(r"[\w+/.~-]+"), re.compile(r"[\w-]+"), _WORD)
"""A key may contain what separates it from its neighbors elsewhere, so a text is split in each of these ways."""
_RANDOM = re.compile(r"(?=.*\d)(?=.*[A-Za-z]).{8,}|(?!(?>[A-Z]*[a-z]{2,})+$).{16,}|[a-z]{24,}")
_LIKE_KEY = re.compile(r"(?=.*\d)((?=.*[a-z])(?=.*[A-Z]).{10,}|.{20,})")
"""A word that looks random, and one that cannot be a name such as `postgres15` either."""
_NESTING_MAX = 3
_PLACES = "image hostname domainname container_name links networks volumes tmpfs user working_dir restart stop_signal"
"""The keys that say where and how things run.  A run's history shows them."""


def is_harmless(name: str, value: str, words: Collection[str]) -> bool:
    """Whether a value from outside may be written down, if the Compose files contain these words."""
    if _SWITCH.fullmatch(value):
        return True
    if _SECRET_NAME.search(name):
        return False
    is_release = name.lower().endswith(("version", "tag"))  # it may be the hash of a commit
    is_plain = re.fullmatch(r"[\w./:,+-]*", value) and (is_release or is_path(value) or not has_key(value))
    return _is_known(value, words) or bool(_SETTING_NAME.search(name) and is_plain)


def suggests_secret(name: str, value: str) -> bool:
    """Whether a value that the user gives as a setting must not be written down all the same."""
    return not _SWITCH.fullmatch(value) and (_is_secret_name(name) or bool(_LOGIN.search(value)))


def to_mask(values: Mapping[str, str], document: Mapping[str, Any], path: str = "") -> dict[str, set[str]]:
    """By variable, the texts to mask for the project in `path` (rules 5 and 6).  One that has none is left out."""
    words = _words([document, path]) | set(path.split("/"))
    stored = {entry.get("environment") for entry in (document.get("secrets") or {}).values() if entry}
    texts = {}
    for variable, value in values.items():
        name = "secret" if variable in stored else variable
        parts = {part for part in _parts(name, value.strip()) if not _is_known(part, words)}
        is_common = value.strip() in words or (value.strip().isalpha() and _is_known(value, ()))
        whole = () if is_common or _is_descriptive(name, value) else (value,)
        texts[variable] = {text for text in (*whole, *parts) if len(text.strip()) >= masking.CHARS_MIN}
    return {variable: own for variable, own in texts.items() if own}


def _parts(name: str, text: str, depth: int = 0) -> Iterator[str]:
    """The secret parts of a value with this name."""
    if depth > _NESTING_MAX or _is_descriptive(name, text):
        return
    members = list(_members(name, text))
    pairs = members or list(_pairs(text))
    for key, value in pairs:
        is_secret = _is_secret_name(key) and not is_path(value)
        if is_secret:
            yield from (value, unquote(value), re.sub(r"\\(.)", r"\1", value))
        yield from _parts(key, value, depth + 1) if members else _items(value) if is_secret else ()
    if members:
        return
    yield from (
        form for groups in _LOGIN.findall(text) for password in groups for form in (password, unquote(password))
    )
    if _is_secret_name(name) or re.search("user|login|account", name, re.I):
        yield from _items(text)
    if _is_secret_name(name) and not any(_is_secret_name(key) for key, _ in pairs):  # TOKENS=alice=first,bob=second
        named = re.findall(r"(?:^|[,;])([\w.@-]+)=([^,;]+)", text)
        yield from (item for key, value in named if not _is_descriptive(key, value) for item in _items(value))
    for token in _random_tokens(text, {value for key, value in pairs if _is_descriptive(key, value)}):
        yield token
        if decoded := _from_base64(token):
            yield from (decoded, *_parts("" if decoded.startswith("{") else name, decoded, depth + 1))


def _members(name: str, text: str) -> Iterator[tuple[str, str]]:
    """Each string and number of a text in JSON, with its key.  Nothing for any other text."""
    with contextlib.suppress(ValueError, RecursionError):
        pending = [(name, json.loads(text, parse_int=str))] if text.startswith(("{", "[")) else []
        for key, value in pending:
            if isinstance(value, str):
                yield key, value
            elif isinstance(value, dict | list):
                pending += value.items() if isinstance(value, dict) else [(key, item) for item in value]


def _pairs(text: str) -> Iterator[tuple[str, str]]:
    """Each key with its value.  We cannot know where a value without quotes ends, so each possible end counts."""
    for match in _PAIR.finditer(text):
        key, separator, *quoted, bare = match.groups("")
        before = text[text.rfind("\n", 0, match.start()) + 1 : match.start()]
        is_option = (key.startswith("-") or not before.strip()) and not bare.startswith("-")  # `requirepass tiger`
        if (separator.strip() or is_option) and not before.endswith(("/", "@")):  # not the host in `//auth:80`
            values = [bare, *(re.split(end, bare)[0] for end in (";", "&", ",", "[\"'<)}]"))] if bare else quoted
            if bare and "\n" in text and not before.strip():  # in a file, a value runs to the end of its line
                values.append(text[match.end(2) :].partition("\n")[0].strip())
            yield from ((key, value) for value in set(values) if value)


def _items(text: str) -> Iterator[str]:
    """The secrets in a list such as `first,second` or `user:password`.  A short word alone is too common."""
    for item in map(str.strip, re.split(r"[,;|\n]", text)):
        if login := re.fullmatch(r"[\w.@-]+:(?!//|\d{1,5}$)(\S+)", item):
            yield login[1]
        elif re.fullmatch(r"[^\s=:]{6,}=*", item) and not re.fullmatch(r"[A-Za-z]{,7}", item) and not is_path(item):
            yield item


def _random_tokens(text: str, spared: Collection[str]) -> set[str]:
    rest = _KEY_OR_FLAG.sub(" ", _ADDRESS.sub(lambda match: match[0] if has_key(match[0]) else " @", text))
    chunks = [chunk for chunk in re.split(r"[\s\"';&,]", rest) if chunk not in spared and not is_path(chunk)]
    tokens = {token.strip("/") for chunk in chunks for pattern in _TOKENS for token in pattern.findall(chunk)}
    return {token for token in tokens if any(map(_RANDOM.fullmatch, _WORD.findall(token)))}


def _from_base64(token: str) -> str:
    """The text that a token encodes, or ""."""
    with contextlib.suppress(ValueError):
        text = base64.urlsafe_b64decode(f"{token}==").decode("ascii").strip()
        return text if text.replace("\n", "").isprintable() else ""
    return ""


def _is_secret_name(name: str) -> bool:
    return bool(_SECRET_NAME.search(f"_{name}")) and not _DESCRIPTIVE_NAME.search(name)  # as a key, `Pwd` is one


def _is_descriptive(name: str, value: str) -> bool:
    """Whether a value is a path, or only has the names or addresses that its own name suggests."""
    is_plain = all(
        re.fullmatch(r"([\w-]+=(?=\w+://))?(\w+://)?[\w.-]+(:\d{1,5})?/?", each) for each in value.split(",")
    )
    return is_path(value) or bool(_DESCRIPTIVE_NAME.search(name) and is_plain and not has_key(value))


def is_path(text: str) -> bool:
    """Whether a text names a file or a folder."""
    is_plain = re.fullmatch(r"[.~]{,2}(/[\w.-]+){2,}/?", text) and not has_key(text)
    return bool(is_plain) or (text.startswith("/") and os.path.exists(text))


def has_key(text: str) -> bool:
    """Whether a word of the text looks like a generated key."""
    return any(map(_LIKE_KEY.fullmatch, _WORD.findall(text)))


def is_plain_word(text: str) -> bool:
    """Whether a text is a small number, or a word that the log of any election may have."""
    return _PLAIN_WORD.fullmatch(text) is not None


def _is_known(value: str, words: Collection[str]) -> bool:
    return all(word in words or _PLAIN_WORD.fullmatch(word) for word in _WORD.findall(value))


def _references(written: Any) -> list[str]:
    return list(dict.fromkeys(filter(None, _REFERENCE.findall(json.dumps(written)))))


def _words(value: Any) -> set[str]:
    words: set[str] = set()
    map_strings(value, lambda text: words.update(_WORD.findall(text)))
    return words


def map_strings(value: Any, change: Callable[[str], Any]) -> Any:
    """A copy of JSON data, with each string changed, the keys too."""
    if isinstance(value, dict):
        return {change(key): map_strings(item, change) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [map_strings(item, change) for item in value]
    return change(value) if isinstance(value, str) else value


def filled(document: Any, values: Mapping[str, str]) -> Any:
    """The document with the value of each `${NAME}`, and with `$` for `$$`."""
    return map_strings(
        document, lambda text: _PLACEHOLDER.sub(lambda match: values.get(match[1], match[0]) if match[1] else "$", text)
    )


class Separator:
    """Takes the secrets out of a project.

    `variables` has the secret ones that the files refer to, and `values` collects all that got a placeholder.

    Args:
        written: The project before variables were filled in.
        variables: The values of those variables.
        settings: Those of them that the user gave as settings.  They are harmless.
    """

    def __init__(
        self, written: Mapping[str, Any], variables: Mapping[str, str], settings: Collection[str] = ()
    ) -> None:
        self._settings = settings
        self.values: dict[str, str] = {}
        self._passed: set[str] = set()
        self._written, self._environment = written, variables
        self._words = _words([written, [variables[name] for name in settings]]) | {"CMD", "SHELL"}
        places = _references(
            [each.get(key) for each in written.get("services", {}).values() for key in _PLACES.split()]
        )
        self.variables: dict[str, str] = {}
        for name in filter(variables.__contains__, _references(written)):
            value = variables[name]
            is_place = name in places and not _SECRET_NAME.search(name)
            if name in settings or is_place or is_harmless(name, value, self._words):
                self._words |= _words(value)
            else:
                self.variables[name] = value

    def add(self, name: str, value: str) -> str:
        """Record a secret, and return its variable.  That gets a number if another value has its name."""
        wanted = unique = re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII)
        number = 1
        while self.values.get(unique, self._environment.get(unique, value)) != value:
            number += 1
            unique = f"{wanted}_{number}"
        self.values[unique] = value
        return unique

    @property
    def used(self) -> set[str]:
        """The variables that the files refer to, or pass on to the services seen so far."""
        return {*_references(self._written), *self._passed}

    def harmless_in(self, environment: Mapping[str, str]) -> dict[str, str]:
        """Those of these variables that shape the project, and are neither secret nor set by every shell."""
        used = {*self.used, "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME"}
        names = used - {*self.variables, *self.values, "PWD", "HOME", "PATH", "USER"}
        return {name: environment[name] for name in sorted(names) if name in environment}

    def _placeholder(self, name: str, value: str) -> str:
        return f"${{{self.add(name, value)}}}"

    def service(self, name: str, resolved: Mapping[str, Any]) -> dict[str, Any]:
        """A service with placeholders for its secrets."""
        written = self._written.get("services", {}).get(name, {})
        service = {key: self._replaced(value, written.get(key)) for key, value in resolved.items()}
        for key in {"command", "entrypoint"} & service.keys():
            service[key] = [self._checked(f"{name}_{key}".upper(), text, written.get(key)) for text in service[key]]
        if test := service.get("healthcheck", {}).get("test"):
            variable, check = f"{name}_healthcheck".upper(), written.get("healthcheck")
            service["healthcheck"]["test"] = [self._checked(variable, text, check) for text in test]
        entries = written.get("environment") or {}
        if isinstance(entries, list):
            entries = {key: value if equals else None for key, equals, value in (e.partition("=") for e in entries)}
        self._passed |= {key for key, value in entries.items() if value is None}
        environment = resolved.get("environment", {})
        return service | {
            "environment": {
                key: self._variable(key, value, entries.get(key))
                for key, value in environment.items()
                if value is not None
            }
        }

    def content(self, name: str, text: str) -> str:
        """The `content` of a config, with placeholders."""
        written = self._written.get("configs", {}).get(name, {}).get("content")
        return self._checked(f"config_{name}".upper(), self._replaced(text, written), written)

    def _variable(self, name: str, value: str, written: object) -> str:
        plain = filled(value, {})
        if written is None:
            is_safe = is_harmless(name, plain, self._words) and plain not in self.variables.values()
            return (
                value
                if is_safe or name in self._settings or _SWITCH.fullmatch(plain)
                else self._placeholder(name, plain)
            )
        return self._checked(name, self._replaced(value, written), written)

    def _replaced(self, resolved: Any, written: Any) -> Any:
        """Only what refers to a secret changes: a password may be a common word."""
        names = {
            self.variables[name].replace("$", "$$"): name for name in _references(written) if name in self.variables
        }
        if not names:
            return resolved
        pattern = re.compile("|".join(map(re.escape, sorted(names, key=len, reverse=True))))
        return map_strings(
            resolved,
            lambda text: pattern.sub(lambda match: self._placeholder(names[match[0]], filled(match[0], {})), text),
        )

    def _checked(self, name: str, text: str, written: Any) -> str:
        """The text, unless a word in it came from outside in a way that we did not see.  Then all of it is a secret.

        An included file has a `.env` of its own, and Compose splits a command after it has filled in the variables.
        """
        names = _references(written)
        if written is not None and not names:
            return text
        parts = _words([written, *(self._environment.get(each) for each in names if each not in self.variables)])
        words = _WORD.findall(_PLACEHOLDER.sub(" ", text))
        if all(_is_known(word, self._words) or _is_joined(word, parts) for word in words):
            return text
        return self._placeholder(name, filled(text, self.values))


def _is_joined(word: str, parts: Collection[str]) -> bool:
    """Whether the word is made of these parts, as `-Xmx${HEAP}` makes `Xmx512m`."""
    ends = {0}
    for start in range(len(word)):
        ends |= {start + len(part) for part in parts if start in ends and word.startswith(part, start)}
    return len(word) in ends
