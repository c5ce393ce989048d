"""Registers the values of Kubernetes Secrets with `harness.util.masking`, because a server may log them."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Iterator, Sequence

from onethrone.harness.util import masking
from onethrone.harness.util.secret_detection import to_mask, words_in
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, Object
from onethrone.plugins.kubernetes.cluster.manifests import from_json

_DEFAULT_PASSWORDS = ("postgres", "redis", "root", "admin", "default", "password")
"""These are also the names of programs, users and settings, which must stay readable."""


def hide_used(kubectl: Kubectl, pods: Sequence[Object], *, is_fresh: bool) -> None:
    """Masks all Secrets of a fresh namespace. Elsewhere, reads and masks only those that the pods refer to."""
    if is_fresh:
        hide([*pods, *kubectl.get("secrets", "--field-selector=type!=helm.sh/release.v1")["items"]])
    elif names := sorted(set(_references([pod["spec"] for pod in pods]))):
        hide([*pods, *from_json(kubectl.run("get", "secrets", *names, "--ignore-not-found", "--output=json"))])


def hide(objects: Sequence[Object]) -> None:
    """Masks the values of the Secrets among `objects`, except for the objects' own names, which logs need."""
    names = [each["metadata"].get(key) for each in objects for key in ("name", "namespace")]
    for key, value in (item for each in objects if each["kind"] == "Secret" for item in _values(each)):
        texts = to_mask({key: value}, words_in([*names, *_DEFAULT_PASSWORDS])).get(key, set())
        if "\n" in value.strip() and "PRIVATE KEY" not in value:
            texts.discard(value)  # in a configuration file, only the passwords and keys are secret
        masking.hide(texts.difference(names))


def _values(secret: Object) -> Iterator[tuple[str, str]]:
    """Yields a Secret's keys and decoded values, except binary ones."""
    yield from ((key, str(value)) for key, value in (secret.get("stringData") or {}).items())
    for key, encoded in (secret.get("data") or {}).items():
        with contextlib.suppress(ValueError, TypeError):
            yield key, base64.b64decode(encoded).decode()


def _references(spec: object) -> Iterator[str]:
    """Yields the names of the Secrets that a pod's variables and volumes refer to."""
    if isinstance(spec, list):
        for item in spec:
            yield from _references(item)
    elif isinstance(spec, dict):
        for key, item in spec.items():
            if key in ("secret", "secretRef", "secretKeyRef") and isinstance(item, dict):
                yield from (item[field] for field in ("name", "secretName") if field in item)
            yield from _references(item)
