"""Which values of a Compose project are secrets, and how they stay out of what a run writes.

A value *from outside* is one that the Compose files do not contain: that of a variable, of `.env` or an `env_file`, or
of an `environment` entry that is passed through.  The rules:

1.  A value from outside is a secret, unless it is plainly harmless.  Then the run's copy has it, and reproduces it.
2.  It is never harmless if its name suggests a secret.  Otherwise it is if it says where things run (an image, a host's
    name, a path), if its name suggests a setting, or if it has only numbers and words that the files contain.
3.  The content of an entry of `secrets` is always a secret.
4.  In the run's copy, a secret is `${NAME}`.  Whoever runs that copy sets the variable.

>>> [is_harmless(*each, {"db"}) for each in [("PEERS", "http://db:80"), ("X", "hunter2"), ("DB_PASSWORD", "db")]]
[True, False, False]
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any

from onethrone.harness import masking

_SECRET_NAME = re.compile(
    r"secret|(?<!by)pass(?!ed|ive)|.pwd|(?<![a-z])(pw|pin)(?![a-z])|token|key|cred|auth|salt|cookie|priv", re.I
)
_SETTING_NAME = re.compile(
    r"(^|_)(name|version|tag|level|mode|state|timeout|interval|ms|size|bytes|limit|count|hosts?|dir|home|path)$|^pwd$",
    re.I,
)
_SWITCH = re.compile(r"true|false|yes|no|on|off|none|[01]?", re.I)
_PLAIN_WORD = re.compile(
    r"v?\d{1,5}(ms|[smhkg]b?)?|https?|tcp|localhost|true|false|yes|no|on|off|new|existing|debug|info|warn|error"
    r"|leader|follower|candidate|primary|secondary|master|replica|standby|server|controller|broker|cluster|raft|term",
    re.I,
)
"""Masking one of these in a log could hide who leads."""
_WORD = re.compile(r"[^\W_]+")
_REFERENCE = re.compile(r"\$\$|\$\{?(\w+)")
_PLACEHOLDER = re.compile(r"\$\$|\$\{(\w+)\}")
_INNER = re.compile(r"^-*[\w.-]+=([^=].*)|://[^/:@]*:([^@]+)@")
"""The value of an option, and the password in a URL.  A server may print that alone."""
_PLACES = "image hostname domainname container_name links networks volumes tmpfs user working_dir restart stop_signal"
"""The keys that say where and how things run.  A run's history shows them."""


def is_harmless(name: str, value: str, words: Collection[str]) -> bool:
    """Whether a value from outside may be written down, if the Compose files contain these words."""
    if _SWITCH.fullmatch(value):
        return True
    if _SECRET_NAME.search(name):
        return False
    return _is_known(value, words) or bool(_SETTING_NAME.search(name) and re.fullmatch(r"[\w./:,+-]*", value))


def telling(values: Mapping[str, str], document: Any) -> list[str]:
    """The secrets that are worth masking.  The password `postgres` is in every line of that server's log anyway."""
    words = _words(document)
    inner = ["".join(groups) for value in values.values() for groups in _INNER.findall(value)]
    every = [*values.values(), *(value for value in inner if not _is_known(value, words))]
    long = (value for value in every if len(value.strip()) >= masking.CHARS_MIN)
    return [value for value in long if value not in words and not (value.isalpha() and _is_known(value, ()))]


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
    """

    def __init__(self, written: Mapping[str, Any], variables: Mapping[str, str]) -> None:
        self.values: dict[str, str] = {}
        self._written, self._environment = written, variables
        self._words = _words(written) | {"CMD", "SHELL"}
        places = _references(
            [each.get(key) for each in written.get("services", {}).values() for key in _PLACES.split()]
        )
        self.variables: dict[str, str] = {}
        for name in filter(variables.__contains__, _references(written)):
            value = variables[name]
            if is_harmless(name, value, self._words) or (name in places and not _SECRET_NAME.search(name)):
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
            return value if is_safe or _SWITCH.fullmatch(plain) else self._placeholder(name, plain)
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
