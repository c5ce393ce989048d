"""The table `[attach]` of a plan: servers that run already, started and configured by somebody else.

[attach]
unit = "zookeeper.service"                         # or container = "zk-{host}", or pid_file = "/run/zookeeper.pid"
log = "/var/log/zookeeper/zookeeper.log"           # by default the journal of the unit, the log of the container
"""

from __future__ import annotations

import msgspec

from onethrone.harness.common.toml import Problem


class AttachPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The servers that a run finds on its hosts, instead of starting its own.  {host} stands for the host's name."""

    unit: str = ""
    """The systemd unit that runs the server."""
    container: str = ""
    """Or its Docker or Podman container."""
    pid_file: str = ""
    """Or the file with its process id."""
    start: str = ""
    """With `pid_file`, the command that restarts it.  Without one, it is never killed."""
    log: str = ""
    """Its log file.  Default: the unit's journal, or the container's log."""

    @property
    def enabled(self) -> bool:
        """Whether the plan has such servers."""
        return self != AttachPlan()


def attach_problems(attach: AttachPlan) -> list[Problem]:
    """What is wrong with the table."""
    ways = [key for key in ("unit", "container", "pid_file") if getattr(attach, key)]
    if not attach.enabled:
        return []
    if len(ways) != 1:
        return [Problem("attach", "unit, container, pid_file", "give one of them")]
    problems = [Problem("attach", key, "begins with '-'") for key in ways if getattr(attach, key).startswith("-")]
    if attach.pid_file and not attach.log:
        problems.append(Problem("attach", "log", "is missing, and a pid file does not say where it is"))
    if attach.start and not attach.pid_file:
        problems.append(Problem("attach", "start", f"is for a pid_file; {ways[0]} says itself how it is started"))
    return problems
