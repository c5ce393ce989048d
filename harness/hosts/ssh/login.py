"""Logs in with the keys from an OpenSSH config and an SSH agent, in the order that OpenSSH would try them.

A *credential* is a public key or a certificate, together with a way to sign for it: an agent or a private key file. The
order matters, because a server disconnects after a few refused keys (MaxAuthTries). OpenSSH's order is (sshconnect2.c,
pubkey_prepare):

1.  the certificates in CertificateFile;
2.  the agent's keys that match an IdentityFile (private or public), in the agent's order;
3.  the agent's other keys, unless IdentitiesOnly is set;
4.  the remaining IdentityFiles, each followed by its FILE-cert.pub if there is no CertificateFile.

The first credential with the same key signs for a certificate. A private key file that others can read is ignored.
"""

from __future__ import annotations

import base64
import errno
import os
import re
import socket
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import paramiko
from paramiko import ECDSAKey, Ed25519Key, Message, PKey, RSAKey, SSHException, Transport
from paramiko.agent import ALGORITHM_FLAG_MAP

from onethrone import harness
from onethrone.harness import HostError
from onethrone.harness.hosts.ssh.config import OPENSSH_INSTEAD, SshEndpoint
from onethrone.harness.hosts.ssh.connection import Deadline
from onethrone.harness.hosts.ssh.host_keys import key_blob, kind_of
from onethrone.harness.util.filesystem import files

_CERTIFICATE = "-cert-v01@openssh.com"
_KEY_BYTES_MAX = 1 << 20
_KEY_STRINGS = {"ssh-rsa": 2, "ssh-dss": 4, "ssh-ed25519": 1, "sk-ssh-ed25519": 2, "sk-ecdsa-sha2-nistp256": 3}
"""How many strings make up a public key, after its type. An ECDSA key that is not in here has 2."""
_AGENT_KEYS_MAX = 2048
"""Maximum number of keys that an agent may list, as in OpenSSH."""
_AGENT_LIST, _AGENT_LISTED, _AGENT_SIGN, _AGENT_SIGNED = 11, 12, 13, 14

Sign = Callable[[Any, str | None], Any]


@dataclass
class Credential:
    """A public key or certificate to log in with. `blob` is None if it can only be derived from the private key."""

    label: str
    blob: bytes | None
    path: Path | None = None
    """The private key file, if there is one."""
    sign: Sign | None = None
    """Signs data through the agent, if the agent has this key."""

    @property
    def is_certificate(self) -> bool:
        """Whether this is a certificate rather than a plain key."""
        return self.blob is not None and kind_of(self.blob).endswith(_CERTIFICATE)


class _SigningKey(PKey):
    """Adapts a public key or certificate and a signing function to paramiko's `PKey` interface."""

    def __init__(self, blob: bytes, sign: Sign) -> None:
        self.blob = blob
        self.sign = sign
        self.public_blob = None

    def get_name(self) -> str:
        return kind_of(self.blob)

    def asbytes(self) -> bytes:
        return self.blob

    def sign_ssh_data(self, data: Any, algorithm: str | None = None) -> Any:
        return self.sign(data, algorithm)


def log_in(endpoint: SshEndpoint, transport: Transport, deadline: Deadline) -> None:
    """Offers each key until the host accepts one. Otherwise raises a HostError that says why each key failed."""
    attempts: list[str] = []
    allowed: list[str] = []
    agent = _Agent(endpoint.agent, deadline)
    try:
        agent_credentials = agent.credentials(attempts)
        credentials = ordered_credentials(endpoint, agent_credentials, attempts)
        for credential in credentials:
            key = _key(credential, credentials, attempts)
            if key is None:
                continue
            transport.auth_timeout = max(0.001, deadline.remaining_s())
            try:
                partial = transport.auth_publickey(endpoint.user, key)
            except paramiko.BadAuthenticationType as error:
                allowed = error.allowed_types
                break
            except paramiko.AuthenticationException:
                if deadline.passed:
                    raise TimeoutError from None
                attempts.append(f"{credential.label}: refused")
                if not transport.is_active():
                    attempts.append("the host closed the connection, possibly after too many keys (MaxAuthTries)")
                    break
                continue
            if not partial:
                return
            allowed = list(partial)
            break
    finally:
        agent.close()
    raise HostError(
        endpoint.name,
        f"{endpoint.user} could not log in" + (f": the host also requires {', '.join(allowed)}" if allowed else ""),
        output="; ".join(attempts) or "there was no key to try",
        remedy=harness.Message(
            f"Add a public key to authorized_keys for {endpoint.user} on the host, and provide the private key in "
            "the OpenSSH config (IdentityFile) or through an agent. A key with a passphrase must be in an agent. "
            "Security keys (FIDO), GSSAPI and host-based authentication work only with OpenSSH. ",
            OPENSSH_INSTEAD,
        ),
    )


def ordered_credentials(endpoint: SshEndpoint, agent: list[Credential], attempts: list[str]) -> list[Credential]:
    """Returns the credentials of the config and the agent that PubkeyAcceptedAlgorithms allows, in OpenSSH's order.

    Appends a note to `attempts` for each CertificateFile that is not a certificate.
    """
    named: list[Credential] = []
    for path in endpoint.identity_files:
        named.append(Credential(str(path), _read_public_key(path, path.with_name(path.name + ".pub")), path))
        beside = path.with_name(path.name + "-cert")
        certificate = Credential(
            f"{beside}.pub", _read_public_key(beside, beside.with_name(beside.name + ".pub")), path
        )
        if not endpoint.certificate_files and certificate.is_certificate:
            named.append(certificate)
    certificates = [Credential(str(path), _read_public_key(path)) for path in endpoint.certificate_files]
    ordered = [credential for credential in certificates if credential.is_certificate]
    attempts.extend(
        f"{credential.label}: not a certificate" for credential in certificates if not credential.is_certificate
    )
    others: list[Credential] = []
    for agent_key in agent:
        same = next((credential for credential in named if credential.blob == agent_key.blob), None)
        if same is not None:
            named.remove(same)
            ordered.append(Credential(same.label, agent_key.blob, sign=agent_key.sign))
        elif not endpoint.identities_only:
            others.append(agent_key)
    credentials = [*ordered, *others, *named]
    accepted = endpoint.algorithms["pubkeyacceptedalgorithms"]
    return [
        credential
        for credential in credentials
        if credential.blob is None or not accepted or _is_accepted(kind_of(credential.blob), accepted)
    ]


def _is_accepted(kind: str, accepted: tuple[str, ...]) -> bool:
    """Returns True if a key of the type `kind` can sign with one of the `accepted` algorithms. RSA keys need SHA-2."""
    suffix = _CERTIFICATE if kind.endswith(_CERTIFICATE) else ""
    if kind.removesuffix(suffix) == "ssh-rsa":
        return any(f"{name}{suffix}" in accepted for name in ("rsa-sha2-512", "rsa-sha2-256"))
    return kind in accepted


def _key(credential: Credential, credentials: list[Credential], attempts: list[str]) -> PKey | None:
    """Returns a paramiko key that signs for the credential, or None if its private key is missing or unusable.

    A certificate uses the matching key in `credentials`. Reasons for failure are appended to `attempts`.
    """
    signer = credential
    if credential.is_certificate:
        assert credential.blob is not None
        plain = _key_in_certificate(credential.blob)
        signer = next((other for other in credentials if other.blob == plain), credential)
    if signer.sign is not None:
        return _SigningKey(credential.blob or b"", signer.sign)
    if signer.path is None:
        attempts.append(f"{credential.label}: no matching private key")
        return None
    private = _read_private_key(signer.path, attempts)
    if private is None:
        return None
    return _SigningKey(credential.blob or private.asbytes(), private.sign_ssh_data)


# --- files ------------------------------------------------------------------------------------------------------------


def _read_public_key(*paths: Path) -> bytes | None:
    """Returns the raw public key from the first of `paths` that is a public key or an OpenSSH private key, or None."""
    for path in paths:
        try:
            text = files.read(path, _KEY_BYTES_MAX).decode("ascii", "replace")
        except OSError:
            continue
        if match := re.search(r"-----BEGIN OPENSSH PRIVATE KEY-----(.*)-----END", text, re.DOTALL):
            try:
                return _public_of_private(base64.b64decode(match[1]))
            except (ValueError, IndexError):
                continue
        for line in text.splitlines():
            kind, _, rest = line.strip().partition(" ")
            words = rest.split()
            if words and (blob := key_blob(kind, words[0])):
                return blob
    return None


def _public_of_private(data: bytes) -> bytes | None:
    """Returns the public key in `openssh-key-v1` data, which is never encrypted. Returns None unless it has one key."""
    message = Message(data.removeprefix(b"openssh-key-v1\0"))
    for _ in ("cipher", "derivation", "its options"):
        message.get_binary()
    return message.get_binary() if message.get_int() == 1 else None


def _read_private_key(path: Path, attempts: list[str]) -> PKey | None:
    """Loads a private key file, or returns None. Unless the file is missing, appends the reason to `attempts`."""
    try:
        status = path.stat()
    except OSError as error:
        if error.errno != errno.ENOENT:  # most of OpenSSH's default identity files do not exist
            attempts.append(f"{path}: {error.strerror}")
        return None
    if status.st_uid == os.getuid() and status.st_mode & 0o077:
        attempts.append(f"{path}: ignored, as OpenSSH does, because other users can access it (run chmod 600)")
        return None
    problem: Exception | None = None
    for kind in (Ed25519Key, ECDSAKey, RSAKey):
        try:
            return kind.from_private_key_file(str(path))
        except paramiko.PasswordRequiredException:
            attempts.append(f"{path}: has a passphrase")
            return None
        # The file may contain anything, and each class raises a different exception for a key of another type.
        except Exception as error:  # noqa: BLE001
            problem = error
    attempts.append(f"{path}: not a private key that paramiko can use ({problem})")
    return None


def _key_in_certificate(certificate: bytes) -> bytes:
    """Returns the raw public key inside a certificate. Its fields follow the certificate's type and nonce."""
    kind = kind_of(certificate).removesuffix(_CERTIFICATE)
    message = Message(certificate)
    message.get_binary()
    message.get_binary()
    plain = Message()
    plain.add_string(kind + "@openssh.com" if kind.startswith("sk-") else kind)
    for _ in range(_KEY_STRINGS.get(kind, 2)):
        plain.add_string(message.get_binary())
    return plain.asbytes()


# --- the agent --------------------------------------------------------------------------------------------------------


class _Agent(paramiko.agent.AgentSSH):
    """A client for the SSH agent at a given socket. paramiko's own supports only $SSH_AUTH_SOCK, and has no timeout."""

    def __init__(self, path: str, deadline: Deadline) -> None:
        super().__init__()
        self._path = path
        self._deadline = deadline
        self._socket = socket.socket(socket.AF_UNIX)

    def credentials(self, attempts: list[str]) -> list[Credential]:
        """Returns the agent's keys. If the agent fails, appends the reason to `attempts` and returns an empty list."""
        if not self._path:
            return []
        try:
            self._socket.settimeout(max(0.001, self._deadline.remaining_s()))
            self._socket.connect(self._path)
            self._conn = self._socket
            kind, answer = self._send_message(bytes([_AGENT_LIST]))  # type: ignore[attr-defined]
            if kind != _AGENT_LISTED:
                raise SSHException("the agent did not list its keys")
            count = answer.get_int()
            if count > _AGENT_KEYS_MAX:
                raise SSHException(f"the agent has more than {_AGENT_KEYS_MAX} keys")
            keys = [(answer.get_binary(), answer.get_binary()) for _ in range(count)]
        except (OSError, SSHException, ValueError, TypeError) as error:
            attempts.append(f"agent {self._path}: {error}")
            return []
        return [self._credential(blob, comment) for blob, comment in keys]

    def _credential(self, blob: bytes, comment: bytes) -> Credential:
        """Returns a credential for one of the agent's keys, which asks the agent to sign."""

        def sign(data: Any, algorithm: str | None) -> Any:
            message = Message()
            message.add_byte(bytes([_AGENT_SIGN]))
            message.add_string(blob)
            message.add_string(data)
            message.add_int(ALGORITHM_FLAG_MAP.get(algorithm or "", 0))
            kind, answer = self._send_message(message)  # type: ignore[attr-defined]
            if kind != _AGENT_SIGNED:
                raise paramiko.AuthenticationException("the agent refused to sign")
            return answer.get_binary()

        return Credential(f"agent key {comment.decode(errors='replace') or kind_of(blob)}", blob, sign=sign)

    def close(self) -> None:
        self._socket.close()
