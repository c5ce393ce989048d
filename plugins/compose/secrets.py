"""Keeps the secrets of a Compose project out of everything that a run saves.

An *external* value is one that is not written in the Compose files. It comes from a variable, from `.env`, from an
`env_file`, or from an `environment` entry that is passed through. The rules:

1.  An external value is a secret unless it is clearly harmless. Harmless values are saved in the run's copy.
2.  `harness.util.secret_detection` decides that. The words in the Compose files are public, and so is a value that says
    where things run (an image, a host name, a path), unless its name suggests a secret.
3.  The content of an entry of `secrets` is always a secret.
4.  In the run's copy, a secret is `${NAME}`.  Whoever runs that copy sets the variable.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from typing import Any

from onethrone.harness.util import secret_detection
from onethrone.harness.util.secret_detection import (
    SWITCH,
    WORD,
    is_harmless,
    is_known,
    is_suspicious_name,
    map_strings,
    words_in,
)

_REFERENCE = re.compile(r"\$\$|\$\{?(\w+)")
_PLACEHOLDER = re.compile(r"\$\$|\$\{(\w+)\}")
_PLACES = "image hostname domainname container_name links networks volumes tmpfs user working_dir restart stop_signal"
"""The keys that say where and how things run.  A run's history shows them."""


def to_mask(values: Mapping[str, str], document: Mapping[str, Any], path: str = "") -> dict[str, set[str]]:
    """Returns the texts to mask for each secret variable of the Compose `document`, which was read from `path`."""
    stored = {entry.get("environment") for entry in (document.get("secrets") or {}).values() if entry}
    return secret_detection.to_mask(values, words_in([document, path]) | set(path.split("/")), stored)


def _references(written: Any) -> list[str]:
    """Returns the names of the variables that JSON data refers to as `$NAME` or `${NAME}`, without duplicates."""
    return list(dict.fromkeys(filter(None, _REFERENCE.findall(json.dumps(written)))))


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
        self._words = words_in([written, [variables[name] for name in settings]]) | {"CMD", "SHELL"}
        places = _references(
            [each.get(key) for each in written.get("services", {}).values() for key in _PLACES.split()]
        )
        self.variables: dict[str, str] = {}
        for name in filter(variables.__contains__, _references(written)):
            value = variables[name]
            is_place = name in places and not is_suspicious_name(name)
            if name in settings or is_place or is_harmless(name, value, self._words):
                self._words |= words_in(value)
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
        used = {*self.used, "COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME"}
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
            if is_safe or name in self._settings or SWITCH.fullmatch(plain):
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
        parts = words_in([written, *(self._environment.get(each) for each in names if each not in self.variables)])
        words = WORD.findall(_PLACEHOLDER.sub(" ", text))
        if all(is_known(word, self._words) or _is_joined(word, parts) for word in words):
            return text
        return self._placeholder(name, substitute(text, self.values))


def _is_joined(word: str, parts: Collection[str]) -> bool:
    """Returns True if the word is a concatenation of these parts, as when `-Xmx${HEAP}` produces `Xmx512m`."""
    ends = {0}
    for start in range(len(word)):
        ends |= {start + len(part) for part in parts if start in ends and word.startswith(part, start)}
    return len(word) in ends
