"""Finds the secrets in a Compose project, and keeps them out of everything that a run saves.

An *external* value is one that is not written in the Compose files. It comes from a variable, from `.env`, from an
`env_file`, or from an `environment` entry that is passed through. The rules:

1.  An external value is a secret unless it is clearly harmless. Harmless values are saved in the run's copy.
2.  A value is never harmless if its name suggests a secret. Otherwise, it is harmless if it says where things run (an
    image, a host name, a path), if it consists of numbers and of words from the Compose files, or if its name suggests
    a setting and nothing in it looks like a key.
3.  The content of an entry of `secrets` is always a secret.
4.  In the run's copy, a secret is `${NAME}`.  Whoever runs that copy sets the variable.
5.  Servers print what they parsed, so the parts of a secret are masked too: a password in a URL or after a user's name,
    the value of a key whose name suggests a secret, an item of a list of secrets, and any word that looks random.
6.  Text that log patterns may need is not masked: words from the Compose files, words about elections, paths, and
    plain values under names such as `host` or `DB_USER`.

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

from onethrone.harness.util import masking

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
"""Words and numbers that are never masked, because masking them in a log could hide who is leader."""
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
"""`_RANDOM` matches a word that looks random. `_LIKE_KEY` is stricter, and excludes names like `postgres15`."""
_NESTING_MAX = 3
_PLACES = "image hostname domainname container_name links networks volumes tmpfs user working_dir restart stop_signal"
"""The keys that say where and how things run.  A run's history shows them."""


def is_harmless(name: str, value: str, words: Collection[str]) -> bool:
    """Returns True if an external value is safe to save. `words` are the words in the Compose files."""
    if _SWITCH.fullmatch(value):
        return True
    if _SECRET_NAME.search(name):
        return False
    is_release = name.lower().endswith(("version", "tag"))  # it may be the hash of a commit
    is_plain = re.fullmatch(r"[\w./:,+-]*", value) and (is_release or is_path(value) or not has_key(value))
    return _is_known(value, words) or bool(_SETTING_NAME.search(name) and is_plain)


def suggests_secret(name: str, value: str) -> bool:
    """Returns True if a value that the user passed as a setting looks like a secret, so must not be saved."""
    return not _SWITCH.fullmatch(value) and (_is_secret_name(name) or bool(_LOGIN.search(value)))


def to_mask(values: Mapping[str, str], document: Mapping[str, Any], path: str = "") -> dict[str, set[str]]:
    """Returns the texts to mask for each secret variable: its whole value, and parts of it such as a URL's password.

    Paths, plain host names, and words from `document` or its `path` are not masked, because log patterns may need them.
    Variables with nothing to mask are left out.
    """
    words = _words([document, path]) | set(path.split("/"))
    stored = {entry.get("environment") for entry in (document.get("secrets") or {}).values() if entry}
    texts = {}
    for variable, value in values.items():
        name = "secret" if variable in stored else variable
        parts = {part for part in _secret_parts(name, value.strip()) if not _is_known(part, words)}
        is_common = value.strip() in words or (value.strip().isalpha() and _is_known(value, ()))
        whole = () if is_common or _is_descriptive(name, value) else (value,)
        texts[variable] = {text for text in (*whole, *parts) if len(text.strip()) >= masking.CHARS_MIN}
    return {variable: own for variable, own in texts.items() if own}


def _secret_parts(name: str, text: str, depth: int = 0) -> Iterator[str]:
    """Yields the possibly secret parts of the value `text`, looking inside JSON, key=value pairs, URLs and base64."""
    if depth > _NESTING_MAX or _is_descriptive(name, text):
        return
    members = list(_json_values(name, text))
    pairs = members or list(_pairs(text))
    for key, value in pairs:
        is_secret = _is_secret_name(key) and not is_path(value)
        if is_secret:
            yield from (value, unquote(value), re.sub(r"\\(.)", r"\1", value))
        if members:
            yield from _secret_parts(key, value, depth + 1)
        elif is_secret:
            yield from _items(value)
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
    spared = {value for key, value in pairs if _is_descriptive(key, value)}
    yield from _random_parts(name, text, spared, depth)


def _random_parts(name: str, text: str, spared: Collection[str], depth: int) -> Iterator[str]:
    """Yields the random-looking tokens in a text. For a base64 token, also yields its decoded text and its parts."""
    for token in _random_tokens(text, spared):
        yield token
        if decoded := _from_base64(token):
            yield from (decoded, *_secret_parts("" if decoded.startswith("{") else name, decoded, depth + 1))


def _json_values(name: str, text: str) -> Iterator[tuple[str, str]]:
    """Yields (key, value) for each string and integer in a JSON text. Yields nothing if the text is not JSON.

    A value in a top-level list gets `name` as its key.
    """
    with contextlib.suppress(ValueError, RecursionError):
        pending = [(name, json.loads(text, parse_int=str))] if text.startswith(("{", "[")) else []
        for key, value in pending:  # the list grows as nested values are found
            if isinstance(value, str):
                yield key, value
            elif isinstance(value, dict | list):
                pending += value.items() if isinstance(value, dict) else [(key, item) for item in value]


def _pairs(text: str) -> Iterator[tuple[str, str]]:
    """Yields the (key, value) pairs in a text. An unquoted value is yielded once for each place where it might end."""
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
    """Yields the secrets in a list such as `first,second` or `user:password`. Short words are too common to count."""
    for item in map(str.strip, re.split(r"[,;|\n]", text)):
        if login := re.fullmatch(r"[\w.@-]+:(?!//|\d{1,5}$)(\S+)", item):
            yield login[1]
        elif re.fullmatch(r"[^\s=:]{6,}=*", item) and not re.fullmatch(r"[A-Za-z]{,7}", item) and not is_path(item):
            yield item


def _random_tokens(text: str, spared: Collection[str]) -> set[str]:
    """Returns the tokens in a text that look randomly generated, except for addresses, paths and `spared`."""
    rest = _KEY_OR_FLAG.sub(" ", _ADDRESS.sub(lambda match: match[0] if has_key(match[0]) else " @", text))
    chunks = [chunk for chunk in re.split(r"[\s\"';&,]", rest) if chunk not in spared and not is_path(chunk)]
    tokens = {token.strip("/") for chunk in chunks for pattern in _TOKENS for token in pattern.findall(chunk)}
    return {token for token in tokens if any(map(_RANDOM.fullmatch, _WORD.findall(token)))}


def _from_base64(token: str) -> str:
    """Returns the printable ASCII text that a base64 token encodes, or "" if it encodes no such text."""
    with contextlib.suppress(ValueError):
        text = base64.urlsafe_b64decode(f"{token}==").decode("ascii").strip()
        return text if text.replace("\n", "").isprintable() else ""
    return ""


def _is_secret_name(name: str) -> bool:
    """Returns True if a name suggests that its value is a secret: `DB_PASSWORD` does, but `KEY_FILE` does not."""
    return bool(_SECRET_NAME.search(f"_{name}")) and not _DESCRIPTIVE_NAME.search(name)  # as a key, `Pwd` is one


def _is_descriptive(name: str, value: str) -> bool:
    """Returns True if a value is a path, or consists of plain names or addresses under a name like `DB_HOST`."""
    is_plain = all(
        re.fullmatch(r"([\w-]+=(?=\w+://))?(\w+://)?[\w.-]+(:\d{1,5})?/?", each) for each in value.split(",")
    )
    return is_path(value) or bool(_DESCRIPTIVE_NAME.search(name) and is_plain and not has_key(value))


def is_path(text: str) -> bool:
    """Returns True if a text looks like a file path, or is an absolute path that exists."""
    is_plain = re.fullmatch(r"[.~]{,2}(/[\w.-]+){2,}/?", text) and not has_key(text)
    return bool(is_plain) or (text.startswith("/") and os.path.exists(text))


def has_key(text: str) -> bool:
    """Returns True if any word in the text looks like a generated key."""
    return any(map(_LIKE_KEY.fullmatch, _WORD.findall(text)))


def is_plain_word(text: str) -> bool:
    """Returns True if a text is a small number, or a word that is common in logs of leader elections."""
    return _PLAIN_WORD.fullmatch(text) is not None


def _is_known(value: str, words: Collection[str]) -> bool:
    """Returns True if every word in the value is in `words`, or is a small number or a common log word."""
    return all(word in words or _PLAIN_WORD.fullmatch(word) for word in _WORD.findall(value))


def _references(written: Any) -> list[str]:
    """Returns the names of the variables that JSON data refers to as `$NAME` or `${NAME}`, without duplicates."""
    return list(dict.fromkeys(filter(None, _REFERENCE.findall(json.dumps(written)))))


def _words(value: Any) -> set[str]:
    """Returns all alphanumeric words in the keys and strings of JSON data."""
    words: set[str] = set()
    map_strings(value, lambda text: words.update(_WORD.findall(text)))
    return words


def map_strings(value: Any, change: Callable[[str], Any]) -> Any:
    """Returns a copy of JSON data with `change` applied to every string, including the keys."""
    if isinstance(value, dict):
        return {change(key): map_strings(item, change) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [map_strings(item, change) for item in value]
    return change(value) if isinstance(value, str) else value


def substitute(document: Any, values: Mapping[str, str]) -> Any:
    """Returns a copy of the document with each known `${NAME}` replaced by its value, and `$$` replaced by `$`."""
    return map_strings(
        document, lambda text: _PLACEHOLDER.sub(lambda match: values.get(match[1], match[0]) if match[1] else "$", text)
    )


class Separator:
    """Replaces the secrets in a project with `${NAME}` placeholders.

    The attribute `variables` has the secret variables that the files refer to. `values` collects every secret that was
    given a placeholder.

    Args:
        written: The project before variables were substituted.
        variables: The values of those variables.
        settings: The names of the variables that the user passed as settings. They count as harmless.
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
        """Records a secret, and returns its variable name. A number is appended if the name has a different value."""
        wanted = unique = re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII)
        number = 1
        while self.values.get(unique, self._environment.get(unique, value)) != value:
            number += 1
            unique = f"{wanted}_{number}"
        self.values[unique] = value
        return unique

    @property
    def used(self) -> set[str]:
        """The variables that the files refer to, or pass through to the services processed so far."""
        return {*_references(self._written), *self._passed}

    def harmless_in(self, environment: Mapping[str, str]) -> dict[str, str]:
        """Returns the non-secret variables in `environment` that affect the project.

        Variables that every shell sets, such as HOME, are left out.
        """
        used = {*self.used, "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME"}
        names = used - {*self.variables, *self.values, "PWD", "HOME", "PATH", "USER"}
        return {name: environment[name] for name in sorted(names) if name in environment}

    def _placeholder(self, name: str, value: str) -> str:
        """Records a secret, and returns the `${NAME}` placeholder for it."""
        return f"${{{self.add(name, value)}}}"

    def service(self, name: str, resolved: Mapping[str, Any]) -> dict[str, Any]:
        """Returns a service's resolved definition with placeholders in place of its secrets."""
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
        """Returns the inline `content` of the config `name` with placeholders in place of its secrets."""
        written = self._written.get("configs", {}).get(name, {}).get("content")
        return self._checked(f"config_{name}".upper(), self._replaced(text, written), written)

    def _variable(self, name: str, value: str, written: object) -> str:
        """Returns the value of an `environment` entry with placeholders in place of its secrets.

        `written` is the value before substitution, or None if the whole value is external.
        """
        plain = substitute(value, {})
        if written is None:
            is_safe = is_harmless(name, plain, self._words) and plain not in self.variables.values()
            if is_safe or name in self._settings or _SWITCH.fullmatch(plain):
                return value
            return self._placeholder(name, plain)
        return self._checked(name, self._replaced(value, written), written)

    def _replaced(self, resolved: Any, written: Any) -> Any:
        """Returns `resolved` with placeholders for the values of the secret variables that `written` uses.

        Other secrets are not searched for, because a password may also be a common word.
        """
        names = {
            self.variables[name].replace("$", "$$"): name for name in _references(written) if name in self.variables
        }
        if not names:
            return resolved
        pattern = re.compile("|".join(map(re.escape, sorted(names, key=len, reverse=True))))
        return map_strings(
            resolved,
            lambda text: pattern.sub(lambda match: self._placeholder(names[match[0]], substitute(match[0], {})), text),
        )

    def _checked(self, name: str, text: str, written: Any) -> str:
        """Returns the text, or a placeholder for all of it if it contains an external word of unknown origin.

        This can happen because an included file has its own `.env`, and because Compose splits a command into words
        after it has substituted the variables.
        """
        names = _references(written)
        if written is not None and not names:
            return text
        parts = _words([written, *(self._environment.get(each) for each in names if each not in self.variables)])
        words = _WORD.findall(_PLACEHOLDER.sub(" ", text))
        if all(_is_known(word, self._words) or _is_joined(word, parts) for word in words):
            return text
        return self._placeholder(name, substitute(text, self.values))


def _is_joined(word: str, parts: Collection[str]) -> bool:
    """Returns True if the word is a concatenation of these parts, as when `-Xmx${HEAP}` produces `Xmx512m`."""
    ends = {0}
    for start in range(len(word)):
        ends |= {start + len(part) for part in parts if start in ends and word.startswith(part, start)}
    return len(word) in ends
