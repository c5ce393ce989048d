"""Looks up and pulls images from a registry, using the user's login.

skopeo finds the logins of `docker login` and `podman login` by itself, except for those in DOCKER_AUTH_CONFIG and in
Docker's `credsStore`.  So we look there, in that order as Docker does, and hand the login to skopeo in a file without a
name.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import hashlib
import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.packages.program_cache import Contents, UnavailableProgram
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.terminal import progress
from onethrone.plugins.images import unpacking
from onethrone.plugins.images.reference import DOCKER_HUB, Reference
from onethrone.plugins.images.workspace import ToolFailed, Workspace

HELPER_DEADLINE_S = 60


class _Auth(msgspec.Struct):
    """One registry's entry under `auths`. It has either `auth`, which is USER:PASSWORD in Base64, or those two."""

    auth: str = ""
    username: str = ""
    password: str = ""
    identitytoken: str = ""


class _DockerConfig(msgspec.Struct, rename="camel"):
    """The logins and credential helpers in Docker's config.json, or in DOCKER_AUTH_CONFIG."""

    auths: dict[str, _Auth] = {}
    creds_store: str = ""
    cred_helpers: dict[str, str] = {}


class _Login(msgspec.Struct, rename="pascal"):
    """The output of a Docker credential helper."""

    username: str
    secret: str


def digest_of(space: Workspace, reference: Reference, machine: str, at_most_s: float) -> str:
    """Asks the registry which digest a tag currently has. Raises UnavailableProgram and OSError."""
    with _source(space, reference, machine) as source:
        return f"sha256:{hashlib.sha256(unpacking.inspect(space, source, machine, at_most_s=at_most_s)).hexdigest()}"


def tags_of(space: Workspace, reference: Reference, machine: str, at_most_s: float) -> list[str]:
    """Returns all tags in the repository of a reference that has a tag. Raises UnavailableProgram and OSError."""
    with _source(space, reference, machine) as source:
        return list(json.loads(unpacking.list_tags(space, source, machine, at_most_s))["Tags"] or ())


def pull(space: Workspace, reference: Reference, machine: str, tree: Path) -> Contents:
    """Pulls an image by digest, and unpacks it into the new folder `tree`. Raises UnavailableProgram and OSError."""
    with _source(space, reference, machine) as source:
        return unpacking.unpack(space, source, machine, tree)._replace(version=reference.digest)


@contextlib.contextmanager
def _source(space: Workspace, reference: Reference, machine: str) -> Iterator[unpacking.ImageSource]:
    """Yields the image as a source for skopeo, with the user's login. Turns ToolFailed into UnavailableProgram."""
    options = ["tls-verify=false"] if reference.is_on_loopback else []
    with tempfile.TemporaryFile("w", dir=space.folder) as file:
        if login := _login(reference.registry):
            json.dump({"auths": {reference.registry: login}}, file)
            file.flush()
            options.append(f"authfile=/proc/self/fd/{file.fileno()}")
        try:
            yield unpacking.ImageSource(f"docker://{reference}", options, _environment(space), [file.fileno()])
        except ToolFailed as error:
            raise _pull_error(space.display_name, reference, machine, unpacking.reason(error)) from None


def _environment(space: Workspace) -> dict[str, str]:
    """Returns the extra environment for skopeo: an XDG_RUNTIME_DIR, if a user other than root has none.

    Without it, skopeo looks for a login in a folder that only root may read, and gives up.
    """
    if os.geteuid() == 0 or os.environ.get("XDG_RUNTIME_DIR"):
        return {}
    podmans = (f"/run/user/{os.geteuid()}", f"/tmp/podman-run-{os.geteuid()}")
    own = (folder for folder in podmans if os.path.isdir(folder) and os.lstat(folder).st_uid == os.geteuid())
    return {"XDG_RUNTIME_DIR": next(own, str(space.folder))}


def _login(registry: str) -> dict[str, str]:
    """Returns the registry's login as an auth file entry, or {} if skopeo has to look for one itself."""
    given = _parse_variable(os.environ.get("DOCKER_AUTH_CONFIG", "").strip() or "{}")
    names = (DOCKER_HUB, "index.docker.io", "registry-1.docker.io") if registry == DOCKER_HUB else (registry,)
    for server, entry in given.auths.items():
        host = server.rpartition("://")[2].partition("/")[0]
        if host in names and (entry.auth or entry.username):
            return {
                "auth": entry.auth or _encoded(entry.username, entry.password),
                "identitytoken": entry.identitytoken,
            }
    folder = os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")
    in_file = files.read_record(Path(folder, "config.json"), _DockerConfig) or _DockerConfig()
    return _login_from_helper(given, registry) or _login_from_helper(in_file, registry)


@functools.lru_cache(maxsize=1)  # so that the warning is printed once
def _parse_variable(text: str) -> _DockerConfig:
    """Parses the value of DOCKER_AUTH_CONFIG. As in Docker, an invalid value only causes a warning."""
    try:
        return msgspec.json.decode(os.fsencode(text), type=_DockerConfig)
    except JSON_ERRORS:
        progress.current().announce("DOCKER_AUTH_CONFIG is ignored, because it is not JSON like Docker's config.json")
        return _DockerConfig()


def _encoded(username: str, password: str) -> str:
    """Returns the `auth` value of an auth file entry."""
    return base64.b64encode(f"{username}:{password}".encode()).decode()


def _login_from_helper(docker: _DockerConfig, registry: str) -> dict[str, str]:
    """Returns the registry's login from Docker's credential helper as an auth file entry, or {} if there is none."""
    server = "https://index.docker.io/v1/" if registry == DOCKER_HUB else registry
    if not (helper := docker.cred_helpers.get(server, docker.creds_store)):
        return {}
    try:
        command = [f"docker-credential-{helper}", "get"]
        answer = subprocess.run(
            command, input=server.encode(), capture_output=True, timeout=HELPER_DEADLINE_S, check=True
        )
        login = msgspec.json.decode(answer.stdout, type=_Login)
    except OSError, subprocess.SubprocessError, ValueError, msgspec.DecodeError:
        return {}
    if login.username == "<token>":
        return {"auth": _encoded(login.username, ""), "identitytoken": login.secret}
    return {"auth": _encoded(login.username, login.secret)} if login.secret else {}


def _pull_error(display_name: str, reference: Reference, machine: str, reason: str) -> UnavailableProgram:
    """Returns an error with a remedy for a failed pull.

    The cause is recognized by skopeo's message, `reason`, because skopeo has one exit code for all failures.
    """
    registry = reference.registry
    words = reason.replace(reference.repository, "", 2) if len(reference.repository) > 5 else reason
    build = f"If you build the image yourself, run: docker build --tag {display_name} FOLDER"
    if "no image found" in words:
        return unpacking.wrong_platform(display_name, machine)
    if re.search(r"toomanyrequests|too many requests", words, re.IGNORECASE):
        problem, remedy = f"{registry} is rate-limiting your pulls", f"Try again later, or run: docker login {registry}"
    elif re.search(r"unauthorized|denied:|authentication required|invalid username|forbidden", words, re.IGNORECASE):
        problem = f"{registry} requires a valid login, or the image does not exist"
        remedy = f"Check the name, and run: docker login {registry} (or podman login)\n  {build}"
    elif re.search(r"(manifest|name) unknown|not known to registry|not found|\b404\b", words, re.IGNORECASE):
        problem, remedy = f"{registry} has no such image", f"Check the name and the tag. {build}"
    elif re.search(r"x509|HTTP response to HTTPS", words):
        problem = f"this machine does not trust the TLS certificate of {registry}"
        remedy = f"Put the registry's CA certificate in ~/.config/containers/certs.d/{registry}/ca.crt."
    elif re.search(r"pinging|dial tcp|timeout|connection re", words):
        problem = f"{registry} is unreachable ({reason.rpartition(': ')[2]})"
        remedy = f"Check your network and HTTPS_PROXY, or load the image into Docker or podman.\n  {build}"
    else:
        problem, remedy = reason, ""
    return UnavailableProgram(f"the image {display_name} cannot be pulled: {problem}", remedy=remedy)
