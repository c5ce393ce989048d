"""Verifies host keys against known_hosts files as OpenSSH does, and saves new keys if the config allows that.

    [192.0.2.1]:2222,n1.lan ssh-ed25519 AAAA...     names, with * and ? and !; or one hashed name
    @revoked * ssh-ed25519 AAAA...                  never this key
    @cert-authority *.lan ssh-ed25519 AAAA...       whoever shows a certificate of this key

The rules follow OpenSSH (hostfile.c, sshconnect.c):

1.  A name that has any key is known. Any other key then counts as changed, even if it is of another type.
2.  If `[name]:port` has no key, a key of the bare name is accepted. We do not ask for its type, and save nothing.
3.  Host certificates are not supported. If only a @cert-authority line matches, the error says so.
4.  With `StrictHostKeyChecking no`, OpenSSH continues despite a changed key. We refuse, and the error says so.
"""

from __future__ import annotations

import base64
import fcntl
import fnmatch
import logging
import os
import re
from dataclasses import dataclass, field

from paramiko import HostKeys, PKey, Transport

from onethrone.harness import HostError, Message
from onethrone.harness.hosts.ssh.config import OPENSSH_INSTEAD, SshEndpoint
from onethrone.harness.util.filesystem import files

LOG = logging.getLogger(__name__)
_MARKERS = ("", "@revoked", "@cert-authority")


@dataclass(frozen=True)
class KnownKeys:
    """The raw public keys that the known_hosts files list for one host name."""

    trusted: list[bytes] = field(default_factory=list)
    revoked: list[bytes] = field(default_factory=list)
    authorities: list[bytes] = field(default_factory=list)


def known_keys(endpoint: SshEndpoint, name: str) -> KnownKeys:
    """Returns the keys for `name` in the endpoint's known_hosts files. Unreadable files are skipped."""
    keys = KnownKeys()
    for path in endpoint.known_hosts:
        try:
            lines = os.fsdecode(files.read(path)).split("\n")
        except OSError:
            continue
        for line in lines:
            fields = re.split(r"[ \t]+", line.strip(" \t\r"))
            marker = fields.pop(0) if fields[0].startswith("@") else ""
            if marker not in _MARKERS or len(fields) < 3 or fields[0].startswith("#") or not _matches(fields[0], name):
                continue
            blob = key_blob(fields[1], fields[2])
            if blob is not None:
                lists = {"": keys.trusted, "@revoked": keys.revoked, "@cert-authority": keys.authorities}
                lists[marker].append(blob)
    return keys


def key_blob(kind: str, text: str) -> bytes | None:
    """Decodes a Base64 public key, and returns its bytes, or None if it is invalid or not of the type `kind`."""
    try:
        blob = base64.b64decode(text, validate=True)
    except ValueError:
        return None
    return blob if kind_of(blob) == kind else None


def kind_of(blob: bytes) -> str:
    """Returns the type of a raw public key, such as "ssh-ed25519", which is its first length-prefixed string."""
    return blob[4 : 4 + int.from_bytes(blob[:4], "big")].decode("ascii", "replace")


def _matches(names: str, name: str) -> bool:
    """Returns True if `name` matches the host field `names` of a known_hosts line: a hash, or a list of patterns."""
    if names.startswith("|"):
        try:
            return HostKeys.hash_host(name, names) == names
        except (ValueError, AssertionError):
            return False

    def matches(pattern: str) -> bool:
        # OpenSSH's only wildcards are * and ?, so the bracket in [host]:port must be escaped for fnmatch.
        return fnmatch.fnmatchcase(name.lower(), pattern.lower().replace("[", "[[]"))

    patterns = names.split(",")
    if any(pattern.startswith("!") and matches(pattern[1:]) for pattern in patterns):
        return False
    return any(matches(pattern) for pattern in patterns)


def prefer_known_types(transport: Transport, endpoint: SshEndpoint) -> None:
    """Makes the transport ask first for the host key types that known_hosts has, since a host presents only one key.

    Raises HostError if paramiko supports none of the config's HostKeyAlgorithms.
    """
    options = transport.get_security_options()
    allowed = [kind for kind in endpoint.algorithms["hostkeyalgorithms"] if kind in options.key_types]
    if not allowed:
        raise HostError(
            endpoint.name,
            "HostKeyAlgorithms: paramiko supports none of the algorithms that the SSH config allows",
            remedy=OPENSSH_INSTEAD,
        )
    types = {kind_of(blob) for blob in known_keys(endpoint, endpoint.host_key_names[0]).trusted}
    known_types = [kind for kind in allowed if ("ssh-rsa" if kind.startswith("rsa-") else kind) in types]
    options.key_types = tuple(known_types + [kind for kind in allowed if kind not in known_types])


def check_host_key(endpoint: SshEndpoint, key: PKey, *, loopback: bool) -> None:
    """Verifies the key that a host presented, and raises HostError if it is changed, revoked or unknown.

    An unknown key is saved and accepted instead if the config allows that. `loopback` says whether the host was reached
    directly at a loopback address.
    """
    if loopback and endpoint.trusts_loopback and not endpoint.host_key_alias:
        return
    blob = key.asbytes()
    name, *bare = endpoint.host_key_names
    keys = known_keys(endpoint, name)
    if blob in keys.trusted and blob not in keys.revoked:
        return
    presented = f"the host presented {key.get_name()} {key.fingerprint}"
    file_names = ", ".join(str(path) for path in endpoint.known_hosts) or "a known_hosts file"
    if keys.trusted or blob in keys.revoked:
        raise HostError(
            endpoint.name,
            f"the host key {'is revoked' if blob in keys.revoked else 'has changed'}: {presented}",
            remedy=Message(
                "Either this is a different host, or it was reinstalled. If it was reinstalled, remove the key for "
                f"{name} from {file_names} (ssh-keygen -R).",
                Message(
                    " `StrictHostKeyChecking no` does not override this check in Onethrone's own SSH client. ",
                    OPENSSH_INSTEAD,
                )
                if endpoint.host_key_policy == "no"
                else "",
            ),
        )
    for other in bare:
        bare_keys = known_keys(endpoint, other)
        if blob in bare_keys.trusted and blob not in bare_keys.revoked:
            return
    if keys.authorities:
        raise HostError(
            endpoint.name,
            f"the host key is verified by a certificate (@cert-authority in {file_names}), which only OpenSSH supports",
            remedy=OPENSSH_INSTEAD,
        )
    if endpoint.host_key_policy == "yes":
        raise HostError(
            endpoint.name,
            f"unknown host key: {presented}",
            remedy=(
                f"Verify the key and add it to {file_names} under {name} (for example, by logging in once by "
                "hand), or set `StrictHostKeyChecking accept-new` in the OpenSSH config."
            ),
        )
    _save_key(endpoint, name, key)


def _save_key(endpoint: SshEndpoint, name: str, key: PKey) -> None:
    """Appends a host key to the user's known_hosts file. Raises HostError if none is configured.

    A failure to write the file is only logged.
    """
    path = endpoint.known_hosts_new
    if path is None:
        raise HostError(
            endpoint.name,
            "the host key is unknown, and the SSH config has no UserKnownHostsFile to save it in",
            remedy="Set UserKnownHostsFile in the SSH config.",
        )
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with path.open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            host_field = HostKeys.hash_host(name) if endpoint.known_hosts_hashed else name
            file.write(f"{host_field} {key.get_name()} {key.get_base64()}\n")
    except OSError as error:  # OpenSSH also warns and continues
        LOG.warning("%s: could not save the host key in %s: %s", endpoint.name, path, error.strerror)
