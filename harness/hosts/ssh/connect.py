"""Opens an authenticated SSH connection with paramiko, following the OpenSSH config, within one deadline.

Each step can hang: the TCP connection, the SSH banner, the key exchange and authentication. (A stopped sshd, for
example, still accepts TCP connections.) So each step gets the time that remains until the deadline. If a step fails,
everything opened so far is closed.
"""

from __future__ import annotations

import ipaddress
import os
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import IO, Any, ClassVar

from paramiko import Channel, SSHException, Transport

from onethrone.harness import ConnectionLost, DeadlinePassed, HostError, UsageError
from onethrone.harness.hosts.ssh.buffered_socket import BufferedSocket
from onethrone.harness.hosts.ssh.config import OPENSSH_INSTEAD, Jump, SshEndpoint, resolve
from onethrone.harness.hosts.ssh.connection import LOG_CHANNEL, Deadline, SshConnection, end_proxy
from onethrone.harness.hosts.ssh.host_keys import check_host_key, prefer_known_types
from onethrone.harness.hosts.ssh.login import log_in

_TCP_USER_TIMEOUT_MS = 10_000
_KEEPALIVE_S = 5
_JUMPS_MAX = 8


def connect(name: str, ssh_config: Path | None, deadline: Deadline) -> SshConnection:
    """Connect, check the host's key, and log in. HostError, ConnectionLost or DeadlinePassed say what went wrong.

    UsageError when OpenSSH does not accept the config.
    """
    return _connect(_require_supported(resolve(name, ssh_config)), deadline, depth=0)


def _require_supported(endpoint: SshEndpoint) -> SshEndpoint:
    """Returns the endpoint unchanged, or raises HostError if its config uses options that only OpenSSH supports."""
    if endpoint.only_openssh:
        problem = f"the SSH config uses {', '.join(endpoint.only_openssh)}, which only OpenSSH supports"
        raise HostError(endpoint.name, problem, remedy=OPENSSH_INSTEAD)
    return endpoint


def _connect(endpoint: SshEndpoint, deadline: Deadline, depth: int) -> SshConnection:
    """Connects directly, through a ProxyCommand or through jump hosts, then checks the host key and logs in.

    `depth` is the number of ProxyJump hops followed so far. On failure, everything is closed, and the error names the
    step.
    """
    proxy: subprocess.Popen[bytes] | None = None
    proxy_errors: IO[bytes] | None = None
    jump: SshConnection | None = None
    transport: Transport | None = None
    sock: socket.socket | Channel | None = None
    stage = f"connecting to {endpoint.hostname} port {endpoint.port}"
    try:
        if endpoint.proxy_command:
            stage = f"starting the ProxyCommand ({endpoint.proxy_command})"
            sock, proxy, proxy_errors = _start_proxy(endpoint.proxy_command)
        elif endpoint.jump is not None:
            jump = _connect_jump(endpoint, endpoint.jump, deadline, depth)
            stage = f"connecting to {endpoint.hostname} port {endpoint.port} from {jump.name}"
            target = (endpoint.hostname, endpoint.port)
            sock = jump.transport.open_channel(
                "direct-tcpip", target, ("127.0.0.1", 0), timeout=max(0.001, deadline.remaining_s())
            )
        else:
            sock = _dial(endpoint, deadline)
        stage = "waiting for the SSH banner and key exchange"
        transport = _transport(sock, endpoint, deadline)
        transport.start_client(timeout=max(0.001, deadline.remaining_s()))
        # `start_client` also returns normally when it times out.
        if deadline.passed:
            raise TimeoutError
        stage = "checking the host key"
        key = transport.get_remote_server_key()
        check_host_key(endpoint, key, loopback=jump is None and proxy is None and _is_loopback(sock))
        stage = f"logging in as {endpoint.user}"
        log_in(endpoint, transport, deadline)
        transport.set_keepalive(_KEEPALIVE_S)
        return SshConnection(endpoint.name, transport, proxy, jump)
    except BaseException as error:
        _close_all(transport, sock, proxy, jump)
        proxy_output = _tail(proxy_errors)
        # Bad data from a host can make paramiko raise any exception, and a malformed host name raises ValueError.
        if isinstance(error, (HostError, UsageError)) or not isinstance(error, Exception):
            raise
        raise _connection_error(endpoint, stage, error, proxy_output, deadline) from None
    finally:
        if proxy_errors is not None:
            proxy_errors.close()


def _close_all(
    transport: Transport | None,
    sock: socket.socket | Channel | None,
    proxy: subprocess.Popen[bytes] | None,
    jump: SshConnection | None,
) -> None:
    """Close what a failed attempt has opened."""
    if transport is not None:
        transport.close()
    if sock is not None:
        sock.close()
    if proxy is not None:
        end_proxy(proxy)
    if jump is not None:
        jump.close()


def _connection_error(
    endpoint: SshEndpoint, stage: str, error: Exception, proxy_output: str, deadline: Deadline
) -> HostError:
    """Converts an exception in the connection step `stage` into a DeadlinePassed or ConnectionLost with advice."""
    if deadline.passed or isinstance(error, TimeoutError):
        return DeadlinePassed(
            endpoint.name,
            f"timed out after {deadline.seconds:g} s while {stage}",
            output=proxy_output,
            remedy=f"The host or its sshd may be stopped, overloaded or unreachable. Try: {endpoint.command}",
        )
    remedy = f"Check that sshd is running on the host. Try: {endpoint.command}"
    if isinstance(error, socket.gaierror):
        remedy = "The host name does not resolve. Add the host to your OpenSSH config, with its address as HostName."
    reason = f"{type(error).__name__} {error}"
    if isinstance(error, (SSHException, OSError)):
        reason = getattr(error, "strerror", None) or str(error) or reason
    return ConnectionLost(endpoint.name, f"{stage} failed: {reason.strip()}", output=proxy_output, remedy=remedy)


class _DirectTransport(Transport):
    """paramiko's transport, plus the name `curve25519-sha256`, which hardened configs use but paramiko lacks."""

    # How often an idle connection's thread wakes up, in seconds. Closing the socket wakes it at once, so this only
    # has to be often enough for keepalives.
    _active_check_timeout = 1.0
    _kex_info: ClassVar[dict[str, Any]] = {
        "curve25519-sha256": Transport._kex_info["curve25519-sha256@libssh.org"],  # type: ignore[attr-defined]
        **Transport._kex_info,  # type: ignore[attr-defined]
    }


def _transport(sock: socket.socket | Channel, endpoint: SshEndpoint, deadline: Deadline) -> Transport:
    """Creates a paramiko transport on `sock` with the endpoint's algorithms. The handshake is not started yet."""
    transport = _DirectTransport(sock, disabled_algorithms={"pubkeys": _unwanted_signatures(endpoint)})
    # These are longer than the timeout of `start_client`, which should expire first.
    transport.banner_timeout = transport.handshake_timeout = deadline.remaining_s() + 1
    transport.set_log_channel(LOG_CHANNEL)
    _restrict(transport, endpoint)
    prefer_known_types(transport, endpoint)
    return transport


def _restrict(transport: Transport, endpoint: SshEndpoint) -> None:
    """Limits the transport to the config's key exchanges, ciphers and MACs, in the config's order.

    Raises HostError if paramiko supports no algorithm of one of these lists.
    """
    options = transport.get_security_options()
    for keyword, display_name, attribute, supported in (
        ("kexalgorithms", "KexAlgorithms", "kex", _DirectTransport._kex_info),
        ("ciphers", "Ciphers", "ciphers", Transport._cipher_info),  # type: ignore[attr-defined]
        ("macs", "MACs", "digests", Transport._mac_info),  # type: ignore[attr-defined]
    ):
        usable = tuple(name for name in endpoint.algorithms[keyword] if name in supported)
        if not usable:
            problem = f"{display_name}: paramiko supports none of the algorithms that the SSH config allows"
            raise HostError(endpoint.name, problem, remedy=OPENSSH_INSTEAD)
        setattr(options, attribute, usable)


def _unwanted_signatures(endpoint: SshEndpoint) -> list[str]:
    """Returns the RSA signature algorithms that PubkeyAcceptedAlgorithms excludes."""
    accepted = endpoint.algorithms["pubkeyacceptedalgorithms"]
    return [name for name in ("rsa-sha2-512", "rsa-sha2-256") if accepted and name not in accepted]


def _is_loopback(sock: socket.socket | Channel) -> bool:
    """Returns True if `sock` is a direct TCP connection to a loopback address."""
    if not isinstance(sock, socket.socket):
        return False
    return ipaddress.ip_address(str(sock.getpeername()[0]).partition("%")[0]).is_loopback


# --- sockets ----------------------------------------------------------------------------------------------------------


def _dial(endpoint: SshEndpoint, deadline: Deadline) -> socket.socket:
    """Returns a TCP connection, with keepalives enabled, to the first of the host's addresses that accepts one."""
    problem: OSError | None = None
    for family, *_, address in socket.getaddrinfo(
        endpoint.hostname, endpoint.port, endpoint.address_family, socket.SOCK_STREAM
    ):
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.settimeout(max(0.001, deadline.remaining_s()))
            if endpoint.bind_address:
                sock.bind((endpoint.bind_address, 0))
            sock.connect(address)
            break
        except OSError as error:
            sock.close()
            problem = error
    else:
        raise problem or OSError("the host name resolves to no address")
    for level, option, value in (
        # Without it paramiko's small packets wait for the peer's delayed ACK: 46 ms for a command instead of 3 ms.
        (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _KEEPALIVE_S),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2),
        (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
        # Only this option detects dropped packets, because paramiko's keepalive does not wait for a reply.
        (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _TCP_USER_TIMEOUT_MS),
    ):
        sock.setsockopt(level, option, value)
    return BufferedSocket(sock)


def _start_proxy(command: str) -> tuple[socket.socket, subprocess.Popen[bytes], IO[bytes]]:
    """Starts a ProxyCommand, and returns a socket connected to it, its process, and a file with its standard error.

    We use a socket pair because `paramiko.ProxyCommand` polls.
    """
    ours, theirs = socket.socketpair()
    errors = tempfile.TemporaryFile()  # noqa: SIM115 - the caller reads and closes it
    try:
        proxy = subprocess.Popen(
            [os.environ.get("SHELL") or "/bin/sh", "-c", f"exec {command}"],
            stdin=theirs.fileno(),
            stdout=theirs.fileno(),
            stderr=errors,
            # In its own process group, it can be killed with its children, and does not receive Ctrl-C.
            start_new_session=True,
        )
    except BaseException:  # Ctrl-C, too: nobody else closes them
        ours.close()
        errors.close()
        raise
    finally:
        theirs.close()
    return BufferedSocket(ours), proxy, errors


def _tail(errors: IO[bytes] | None, limit_bytes: int = 2000) -> str:
    """Returns the last `limit_bytes` of a ProxyCommand's error file as text, or "" if there is no file."""
    if errors is None:
        return ""
    errors.seek(max(0, errors.seek(0, os.SEEK_END) - limit_bytes))
    return errors.read().decode(errors="replace").strip()


def _connect_jump(endpoint: SshEndpoint, jump: Jump, deadline: Deadline, depth: int) -> SshConnection:
    """Connects to the jump host that leads to `endpoint`. Raises HostError if there are too many hops."""
    if depth >= _JUMPS_MAX:
        raise HostError(
            endpoint.name, f"more than {_JUMPS_MAX} ProxyJump hops", remedy="Check the SSH config for a ProxyJump loop."
        )
    return _connect(_require_supported(resolve(jump.host, endpoint.ssh_config, jump)), deadline, depth + 1)
