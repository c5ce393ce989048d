"""SSH connections to hosts. They follow the OpenSSH config, and are made by either paramiko or OpenSSH."""

from typing import Literal, get_args

SshTransport = Literal["paramiko", "openssh"]
"""The SSH client to use. With paramiko, a config option that it does not support is an error."""
SSH_TRANSPORTS: tuple[SshTransport, ...] = get_args(SshTransport)
