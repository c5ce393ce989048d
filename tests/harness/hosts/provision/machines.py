"""What virtual machines leave behind."""

from __future__ import annotations

from onethrone.harness.hosts.ssh.remote import Remote

LEFT = "ls -d /sys/block/dm-* /sys/block/loop*/loop; grep /dev/dm- /proc/mounts; find /var/lib/onethrone -name '*.disk'"
"""Prints each device, mount and file of ours."""


def leftovers(remote: Remote) -> str:
    return remote.run(f"{{ {LEFT}; }} 2> /dev/null", deadline_s=60, check=False).text
