"""Reads a Compose file into services, or rejects it with a list of all its problems.

    compose.yaml  --config-->  checked (`keys`, `mounts`)  -->  without secrets: a `Copy`  --with secrets-->  `Project`
    a run's copy  ---------------------------------------------------^

So a run and its rerun build their services from the same document. A copy looks for each secret in the parent
Onethrone process first, then in the environment, and finally in the original file, if that still exists.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.text.plural import join_with_and
from onethrone.errors import UsageError
from onethrone.harness.util import masking
from onethrone.harness.util.filesystem import files, private_files
from onethrone.plugins.compose import builds, config, copies, keys, model, mounts, secrets
from onethrone.plugins.compose.copies import Copy, Header
from onethrone.plugins.compose.keys import NotedKey, Rule
from onethrone.plugins.compose.model import Model
from onethrone.plugins.images import tools
from onethrone.plugins.images.containers import Service

INHERITED = "ONETHRONE_COMPOSE_SECRETS"
"""The variable that passes secrets to child processes, as JSON keyed by the path of the original file."""
SECRET_BYTES_MAX = 16 << 10
"""The maximum size of a file under `secrets` that can be replaced with a variable."""
_DNS_NAME = re.compile(r"\w[\w.-]{0,252}", re.ASCII)


@dataclass(frozen=True, kw_only=True)
class Project:
    """A Compose file that has been read and validated.

    Attributes:
        name: The Compose project name.
        services: One for each container. The replicas of `db` are `db-1`, `db-2` and so on, each with the alias `db`.
        notes: What was ignored or assumed, one sentence each, to show to the user.
        secrets: The values that must never be saved, by the variables that replace them.
        copy: The project without its secrets, to save in a run's folder.
        from_shell: The non-secret variables that came from the environment. A copy has them substituted.
        variables: The variables that a setting can change. None if the project was read from a copy.
    """

    name: str
    services: Mapping[str, Service] = field(repr=False)
    notes: Sequence[str]
    secrets: Mapping[str, str] = field(repr=False)
    copy: Copy = field(repr=False)
    from_shell: Mapping[str, str] = field(default_factory=dict, compare=False)
    variables: Sequence[str] | None = field(default=None, compare=False)


def read(path: Path, settings: Mapping[str, str] | None = None) -> Project:
    """Reads a Compose file, or a run's copy of one, and masks its secrets from now on. Raises UsageError.

    `settings` are extra variables for an original file. The result is cached until the file or the environment changes.
    """
    try:
        changed_ns = path.stat().st_mtime_ns
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read the file: {getattr(error, 'strerror', error)}", where=str(path)) from None
    try:
        return _read(
            Path(os.path.abspath(path)), tuple((settings or {}).items()), changed_ns, frozenset(os.environ.items())
        )
    except RecursionError:
        raise UsageError("the file's values are nested too deeply", where=str(path)) from None


def variable(project: Project, name: str) -> str | None:
    """Returns a variable's value from the settings, the environment or `.env`, in that order. Raises UsageError."""
    header = project.copy.header
    known = {**project.secrets, **os.environ, **header.settings}
    if name in known or not os.path.isfile(header.origin):
        return known.get(name)
    # No run saves `.env`, so a copy reads the one next to its original, as it does for its secrets.
    return _variables_of(header.origin, tuple(header.settings.items()), frozenset(os.environ.items())).get(name)


@functools.lru_cache(maxsize=16)
def _variables_of(origin: str, settings: tuple[tuple[str, str], ...], *_: object) -> Mapping[str, str]:
    """Returns the variables that Compose has for an original file. The extra arguments only serve as cache keys."""
    return config.load(Path(origin), dict(settings)).variables


def export_secrets(project: Project) -> None:
    """Exports the project's secrets to child processes, so that they can read its copy without the original."""
    if project.secrets:
        os.environ[INHERITED] = json.dumps(_inherited() | {project.copy.header.origin: project.secrets})


def _inherited() -> dict[str, dict[str, str]]:
    """Returns the secrets that a parent process exported, by the original file's path and then by variable."""
    try:
        return msgspec.json.decode(os.environ.get(INHERITED, "{}"), type=dict[str, dict[str, str]])
    except msgspec.DecodeError:
        return {}


@functools.lru_cache(maxsize=16)
def _read(path: Path, settings: tuple[tuple[str, str], ...], *_: object) -> Project:
    """Reads an original Compose file or a copy. The extra arguments only serve as cache keys."""
    variables: list[str] | None = None
    from_shell: dict[str, str] = {}
    if saved := copies.read(path):
        values = _secrets_for(saved.header, path)
        masked = _hide(values, saved.document, saved.header.origin)[0]  # the values may not be the first run's
        saved = saved._replace(header=msgspec.structs.replace(saved.header, masked=masked))
        whole = _validate(secrets.substitute(saved.document, values), path, saved)
    else:
        saved, separator, whole = _read_original(path, dict(settings))
        values, from_shell, variables = separator.values, separator.harmless_in(os.environ), sorted(separator.used)
    services = model.services(whole, builds.command(whole, saved.header), saved.trees, values)
    return Project(
        name=whole.name,
        services=services,
        notes=saved.header.notes,
        secrets=values,
        copy=saved,
        from_shell=from_shell,
        variables=variables,
    )


def _hide(values: Mapping[str, str], document: Mapping[str, Any], origin: str) -> tuple[list[str], masking.Mask]:
    """Masks these secrets from now on. Returns the variables whose values can be masked, and the mask for them."""
    by_variable = secrets.to_mask(values, document, origin)
    mask = masking.Mask(text for texts in by_variable.values() for text in texts)
    masking.hide(mask.secrets)
    return list(by_variable), mask


# ---- the original ----------------------------------------------------------------------------------------------------


def _read_original(path: Path, settings: Mapping[str, str]) -> tuple[Copy, secrets.Separator, Model]:
    """Reads a user's Compose file, validates it, and masks its secrets. Raises UsageError.

    Returns the copy without secrets, the separator that holds the secrets, and the complete model.
    """
    loaded = config.load(path, settings)
    separator = secrets.Separator(loaded.written, loaded.variables, settings)
    _hide(separator.variables, loaded.written, str(path))
    _validate(secrets.substitute(loaded.model, {}), path)
    document = msgspec.to_builtins(msgspec.convert(loaded.model, Model, strict=False))
    notes = [*loaded.notes, *builds.name_images(document)]
    document["services"] = {name: separator.service(name, each) for name, each in document["services"].items()}
    for key in {"secrets", "configs"} & document.keys():
        document[key] = {name: _content(key, name, each, separator, loaded) for name, each in document[key].items()}
    masked, mask = _hide(separator.values, document, str(path))
    whole = msgspec.convert(secrets.substitute(document, separator.values), Model)
    trees = {
        content.file: None if key == "secrets" else mounts.read_if_savable(Path(content.file), path.parent, mask)
        for name in whole.services
        for key, _, content in whole.mounts_of(name)
        if content.file and not _depends_on_secret(content.file, separator.variables, mask)
    }
    small = {source: tree for source, tree in trees.items() if tree and copies.fits(source, tree)}
    _refuse(path, list(_address_problems(whole, small)))
    missing = [source for source in small if not (os.path.lexists(source) or path.parent in Path(source).parents)]
    header = Header(
        origin=str(path),
        notes=[*notes, *_assumptions(whole, loaded.written, missing), *keys.notes(keys.findings(loaded.model))],
        variables=list(separator.values),
        masked=masked,
        settings=dict(settings),
        overrides=loaded.overrides,
        folder=str(loaded.folder),
        mounts={source: {name: file.mode for name, file in tree.items()} for source, tree in small.items()},
    )
    return Copy(document, header, small), separator, whole


def _depends_on_secret(source: str, variables: Mapping[str, str], mask: masking.Mask) -> bool:
    """Returns True if a mount's path contains a secret, or comes from a variable such as `KEY_DIR`."""
    paths = (os.path.normpath(value).lstrip("./~") for value in variables.values() if "/" in value)
    return mask.is_in(os.fsencode(source)) or any(path and path in source for path in paths)


def _content(
    key: str, name: str, entry: dict[str, str], separator: secrets.Separator, loaded: config.ComposeConfig
) -> dict[str, str]:
    """Returns an entry of `secrets` or `configs` (`key`) with its secret parts replaced by variables."""
    if variable := entry.get("environment"):
        return {"environment": separator.add(variable, loaded.variables.get(variable, ""))}
    if "content" in entry:
        return {"content": separator.content(name, entry["content"])}
    with contextlib.suppress(OSError, UnicodeDecodeError):  # it stays a file, and is not saved with the run
        if key == "secrets":
            text = files.read(Path(secrets.substitute(entry.get("file", ""), {})), SECRET_BYTES_MAX).decode()
            return entry if "\0" in text else {"environment": separator.add(name.upper(), text)}
    return entry


def _assumptions(whole: Model, written: Mapping[str, Any], missing: Sequence[str]) -> Iterator[str]:
    """Yields notes on where the lab differs from Compose. `missing` lists mount sources that do not exist."""
    yield from (f"{source} does not exist, so an empty folder is mounted instead" for source in missing)
    if len(nodes := {entry.node for entry in whole.services.values()} - {""}) > 1:
        yield (
            f"`deploy.placement` names {len(nodes)} nodes, so each node gets its own volumes and folders, as in "
            "Docker Swarm"
        )
    if idle := [name for name in written.get("services", ()) if name not in whole.services]:
        yield f"skipping {join_with_and(idle)} (not in an active profile); use COMPOSE_PROFILES to select profiles"
    if len({frozenset(entry.networks) for entry in whole.services.values()}) > 1:
        yield "all services share one network, so `networks` does not isolate them from each other"
    for name, entry in whole.services.items():
        if entry.healthcheck and not (entry.healthcheck.test or entry.healthcheck.disable):
            yield (
                f"the `healthcheck` of {name} is ignored because it has no `test`; the image's health check keeps "
                "its own timing"
            )
    if any(entry.init for entry in whole.services.values()) and not tools.container_init():
        yield (
            "`init` is ignored because docker-init is not installed on this machine; to install it, run: apt-get "
            "install tini"
        )
    if built := dict.fromkeys(whole.image_of(name) for name, entry in whole.services.items() if entry.build):
        yield f"`build:` is skipped, so {join_with_and(list(built))} must already be built"


# ---- refusals --------------------------------------------------------------------------------------------------------


def _validate(resolved: dict[str, Any], path: Path, saved: Copy | None = None) -> Model:
    """Validates a resolved project and returns its model. Raises UsageError that lists everything unsupported."""
    try:
        whole = msgspec.convert(resolved, Model, strict=False)
        refused = [finding for finding in keys.findings(resolved) if finding.rule.treatment == "refused"]
    except msgspec.ValidationError as error:
        raise UsageError(f"Onethrone cannot use this value: {error}", where=str(path)) from None
    except AttributeError:  # `config` prints tables where `findings` expects them, but a copy may hold anything
        raise UsageError("the entries of `volumes` must be mappings", where=str(path)) from None
    _refuse(path, [*refused, *_mount_problems(whole, saved), *_name_problems(whole)])
    containers = [own for name in whole.services for own in whole.containers_of(name)]
    if not 0 < len(containers) <= model.SERVICES_MAX:
        remedy = "" if containers else "If its services have `profiles`, set COMPOSE_PROFILES."
        problem = (
            f"the file defines {len(containers)} containers to run, but Onethrone supports 1 to {model.SERVICES_MAX}"
        )
        raise UsageError(problem, where=str(path), remedy=remedy)
    if "\\u0000" in json.dumps(resolved).replace("\\\\", ""):
        raise UsageError(
            "the file contains a null character, which is not allowed in commands or paths", where=str(path)
        )
    return whole


def _refuse(path: Path, problems: Sequence[NotedKey]) -> None:
    """Raises UsageError with one line per distinct problem, if there are any problems."""
    if problems:
        raise UsageError("\n".join(f"{path}: {problem}" for problem in dict.fromkeys(problems)))


def _mount_problems(whole: Model, saved: Copy | None) -> Iterator[NotedKey]:
    """Yields the mounts that are forbidden or whose source is missing. `saved` is the copy being read, if any."""
    for name in whole.services:
        for key, mount, content in whole.mounts_of(name):
            reason: str | None = None
            source, remedy = content.file, "Remove it, or mount only the files that the service needs."
            if model.target_of(mount) == "/" or Path(model.target_of(mount)).is_relative_to("/proc"):
                source, reason, remedy = mount.target, "nothing can be mounted there", "Choose another path."
            elif not source or "\0" in source or (saved and source in saved.trees):
                continue
            elif not (reason := private_files.why_forbidden(source)) and not os.path.exists(source):
                if saved:
                    reason, remedy = (
                        "the run does not include a copy of this path",
                        "Restore it at that path, or correct the path in this file.",
                    )
                elif key != "volumes" or os.path.islink(source):
                    reason, remedy = "the file does not exist", "Create it."
            if reason:
                yield NotedKey(f"service {name}", f"{key}: {source}", Rule("refused", reason, remedy))


def _name_problems(whole: Model) -> Iterator[NotedKey]:
    """Yields the aliases that are not valid host names, and service names that clash with a replica's name."""
    for name in whole.services:
        for alias in dict.fromkeys(filter(None, whole.aliases_of(name, 1))):
            if not _DNS_NAME.fullmatch(alias):
                rule = Rule("refused", "this is not a valid host name", "Use only letters, digits, dots and hyphens.")
                yield NotedKey(f"service {name}", f"the name {alias!r}", rule)
        for own in set(whole.containers_of(name)) & whole.services.keys() - {name}:
            yield NotedKey(
                f"service {own}",
                "",
                Rule("refused", f"a replica of {name} already has this name", "Rename the service."),
            )


def _address_problems(whole: Model, trees: Mapping[str, mounts.Tree]) -> Iterator[NotedKey]:
    """Yields the static IPv6 addresses that a command, variable or file uses. Unused ones do no harm."""
    used = [(each.entrypoint, each.command, each.environment, each.healthcheck) for each in whole.services.values()]
    text = b"\n".join(
        [msgspec.json.encode([used, whole.configs]), *(file.content for t in trees.values() for file in t.values())]
    )
    for name, entry in whole.services.items():
        for address in entry.addresses:
            if ":" in address and re.search(rb"%s(?![\da-f])" % re.escape(address.encode()), text):
                reason = "a command, a variable or a mounted file uses this address, but the lab only supports IPv4"
                rule = Rule("refused", reason, f"Use the name {name} instead, or 0.0.0.0 for a listen address.")
                yield NotedKey(f"service {name}", f"networks: the static address {address}", rule)


# ---- the secrets of a copy -------------------------------------------------------------------------------------------


def missing_secrets(path: Path) -> list[str]:
    """Returns the secret variables that a run's copy needs but that are not available. Raises UsageError."""
    if (saved := copies.read(path)) is None:
        return []
    known = _known_secrets(saved.header)
    return [name for name in saved.header.variables if name not in known]


def _known_secrets(header: Header) -> dict[str, str]:
    """Returns the available values by variable: inherited, from the environment, or from the original file."""
    known = dict(os.environ) | _inherited().get(header.origin, {})
    if not known.keys() >= set(header.variables) and os.path.isfile(header.origin):
        with contextlib.suppress(UsageError):
            known = _read_original(Path(header.origin), header.settings)[1].values | known
    return known


def _secrets_for(header: Header, path: Path) -> dict[str, str]:
    """Returns the value of each secret that the copy in `path` needs. Raises UsageError if any is missing."""
    known = _known_secrets(header)
    if missing := [name for name in header.variables if name not in known]:
        raise UsageError(
            f"secrets are not saved in this copy of the Compose file, so it needs {join_with_and(missing)}",
            where=str(path),
            remedy="Set each of these variables in your environment. The file shows where they are used.",
        )
    return {name: known[name] for name in header.variables}
