"""Users who are not root on the hosts of a lab, and real sudo that lets them, or refuses in one of its ways.

sudo works only from a program, plug-ins and a configuration that belong to root.  In a lab without root the machine's
own belong to nobody, so each host gets copies.
"""

from __future__ import annotations

from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote

USER = "someone"  # uid 4343
RULE = f"{USER} ALL=(ALL) NOPASSWD: ALL"

# A greeting with and without a newline, on both streams, and one more at the end of each command.
NOISY = "echo Welcome to $HOSTNAME, last patched 2026-11-30; echo 7 >&2; trap 'echo bye' EXIT; printf '{\"ready\": 0}'"

WITHOUT_SUDO = (
    "mkdir /home/someone/bin; ln -s /usr/bin/* /home/someone/bin/; rm /home/someone/bin/sudo; "
    "echo 'PATH=/home/someone/bin' > /home/someone/.bashrc"
)
"""A host where the user finds no such program."""
WITHOUT_LOGIN = "echo 'echo This account is not available; exit 1' > /home/someone/.bashrc"
"""A host where the user may log in, and do nothing."""
WITH_SFTP_SERVER = "sed -i 's|internal-sftp|/usr/lib/openssh/sftp-server|' /etc/ssh/sshd_config"
"""As Debian sets sshd up: the login shell starts the server of files."""

_SETUP = r"""
set -e
own=/root/sudo
mkdir -p $own/libexec /run/sudo
chmod 711 /root
cp /usr/bin/sudo $own/sudo
chmod 4755 $own/sudo
cp /usr/libexec/sudo/* $own/libexec/
printf '%s\n' 'Defaults env_reset' 'root ALL=(ALL) ALL' "$RULES" > $own/sudoers
chmod 440 $own/sudoers
mount --bind $own/sudo /usr/bin/sudo
mount --bind $own/libexec /usr/libexec/sudo
mount --bind $own/sudoers /etc/sudoers
test ! -e /etc/sudo.conf || { cp /etc/sudo.conf $own/; mount --bind $own/sudo.conf /etc/sudo.conf; }
echo 'someone:x:4343:4343::/home/someone:/bin/bash' >> /etc/passwd
echo 'someone:x:4343:' >> /etc/group
echo 'someone:*:20000:0:99999:7:::' >> /etc/shadow
mkdir -p /home/someone
printf '%s\n' "$BASHRC" > /home/someone/.bashrc
chown -R 4343:4343 /home/someone
touch $own/made
"""


def add_user(lab: Lab, host: str, *, sudoers: str = RULE, bashrc: str = "", more: str = "true") -> None:
    """Make USER on the host, with these lines in its sudoers and in the user's .bashrc; then log in as that user.

    `more` is a command that root runs on the host at the end.
    """
    with Remote(host, lab.ssh_config) as remote:
        remote.run(["env", f"RULES={sudoers}", f"BASHRC={bashrc}", "sh", "-c", _SETUP])
        remote.run(more)
    config = lab.ssh_config.read_text()
    at = config.index(f"Host {host}\n")
    lab.ssh_config.write_text(config[:at] + config[at:].replace("User root", f"User {USER}", 1))
