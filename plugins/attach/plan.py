"""The table `[attach]` of a plan: servers that are already running, and that somebody else has configured.

[attach]
unit = "zookeeper.service"                         # or container = "zk-{host}", or pid_file = "/run/zookeeper.pid"
log = "/var/log/zookeeper/zookeeper.log"           # by default the journal of the unit, the log of the container
"""

from __future__ import annotations

import msgspec

from onethrone.harness.plan.keys import HasParts, PlanPart
from onethrone.harness.util.formats.toml import Problem


class AttachPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Servers that are already running, to test instead of starting new ones. {host} is replaced by the host's name."""

    unit: str = ""
    """The systemd unit that runs the server."""
    container: str = ""
    """The Docker or Podman container that runs the server, instead of `unit`."""
    pid_file: str = ""
    """The server's PID file, instead of `unit` or `container`."""
    start: str = ""
    """With `pid_file`, the command that restarts the server. Without this command, the server is never killed."""
    log: str = ""
    """The server's log file. Default: the unit's journal, or the container's log."""

    @property
    def enabled(self) -> bool:
        """True if the run attaches to running servers, which is the case if any key is set."""
        return self != AttachPlan()


def attach_problems(attach: AttachPlan) -> list[Problem]:
    """Returns the missing, conflicting and invalid keys in an `[attach]` table."""
    ways = [key for key in ("unit", "container", "pid_file") if getattr(attach, key)]
    if not attach.enabled:
        return []
    if len(ways) != 1:
        return [Problem("attach", "unit, container, pid_file", "set exactly one of these keys")]
    problems = [
        Problem("attach", key, "must not start with '-'") for key in ways if getattr(attach, key).startswith("-")
    ]
    if attach.pid_file and not attach.log:
        problems.append(Problem("attach", "log", "required with pid_file; set it to the server's log file"))
    if attach.start and not attach.pid_file:
        problems.append(
            Problem("attach", "start", f"only works with pid_file; a {ways[0]} already has a start command")
        )
    return problems


class AttachPart(PlanPart, frozen=True):
    """The key `attach` of a plan."""

    attach: AttachPlan = AttachPlan()


def attach_of(plan: HasParts) -> AttachPlan:
    """Returns a plan's `[attach]` table, which is not `enabled` if the plan has none."""
    return (plan.parts.get(AttachPart) or AttachPart()).attach
