"""The connection to a host: OpenSSH's configuration, and paramiko's transport or OpenSSH's own."""

from typing import Literal, get_args

SshTransport = Literal["paramiko", "openssh"]
"""Which SSH client connects. paramiko refuses, by name, the options that it does not support."""
SSH_TRANSPORTS: tuple[SshTransport, ...] = get_args(SshTransport)
