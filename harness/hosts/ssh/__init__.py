"""SSH connections to hosts. They follow the OpenSSH config, and are made by either paramiko or OpenSSH.

remote, process                              commands, files and forwarded ports; start here
connection, alarms                           one connection, and its deadlines
config, host_names                           read the OpenSSH config
connect, host_keys, login, buffered_socket   connect with paramiko
openssh                                      connects with the system's `ssh`
"""

from typing import Literal, get_args

SshTransport = Literal["paramiko", "openssh"]
"""The SSH client to use. With paramiko, a config option that it does not support is an error."""
SSH_TRANSPORTS: tuple[SshTransport, ...] = get_args(SshTransport)
