"""How a system makes membership changes: the value of `ServerSpec.membership`.

A system offers single steps, and the harness builds procedures from them (`harness.runs.member_changes`).
A step adds one server as a voter or as a learner, promotes a learner, or removes a server.  The harness asks a running
member for it, starts or stops the server concerned, and reads the members back from every server.

A server that joins is described like any other, by `System.server`.  `Ensemble.joined` then has the members that it
joins, and the harness installs its files and its command only when it joins.

Example: a system whose tool lists and changes members.

    def members(server: ServerAccess) -> Members:
        return Members(tuple(server.run(["thingctl", "members"]).split()))

    def change(server: ServerAccess, step: MemberChange) -> None:
        server.run(["thingctl", "remove" if step.action == "remove" else "add", step.host])

    ServerSpec(..., membership=Reconfiguration(members, change))
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Literal

from onethrone.checker.model.schema import ChangeAction, Members
from onethrone.harness import HarnessError
from onethrone.harness.workloads.connections import describe_error
from onethrone.harness.workloads.interface import Connect, OperationFailed, OutcomeUnknown


@dataclass(frozen=True)
class ServerAccess:
    """Gives a plug-in's functions, which run on the controller, access to one running server.

    Attributes:
        host: The server's host.
        connect: Opens a connection to a TCP port on that host.
        run: Runs a command on that host, as root and with the server's programs, and returns its standard output. If
            the command exits with `REFUSED`, this raises `OperationFailed` with its standard error. If the command
            fails in any other way or times out, this raises `OutcomeUnknown`.
        deadline_s: The number of seconds within which the plug-in's function must return.
    """

    host: str
    connect: Connect
    run: Callable[[Sequence[str]], str]
    deadline_s: float


REFUSED = 3
"""The exit status with which a command reports that it certainly changed nothing."""


@contextlib.contextmanager
def before_sending() -> Iterator[None]:
    """Converts errors in the block into `OperationFailed`, which says that the membership change did not happen.

    Use it for everything that precedes the request itself, such as connecting.
    """
    try:
        yield
    except (OSError, EOFError, HarnessError, OutcomeUnknown) as error:
        raise OperationFailed(f"not sent: {describe_error(error)}") from None


@dataclass(frozen=True)
class MemberChange:
    """One step of a membership change.

    Attributes:
        action: `add-voter`, `add-learner`, `promote` or `remove`.
        host: The host of the server that is added, promoted or removed.
        members: The members before the step, as far as the controller knows.
    """

    action: ChangeAction
    host: str
    members: Members


@dataclass(frozen=True)
class Reconfiguration:
    """How to list and change the cluster's members through one server.

    Attributes:
        members: Returns that server's own view of the members, by host. It must not ask the leader. Any exception
            counts as no answer.
        change: Asks that server to perform a step, and returns once the system has accepted it. It raises
            `OperationFailed` if the step has certainly not happened and never will. After any other exception, the
            outcome is unknown. The harness asks the leader if it knows one. It may repeat a step, and may request
            several removals concurrently.
        joins_as: The roles in which a server can join. List the role from the system's documented procedure first.
        starts_first: Whether a new server is started before the step that adds it, instead of after.
        replacement: The documented order for replacing a member: `add-first` or `remove-first`.
        same_host: Whether a server with an empty data directory can join on the host of a removed server.
        removes_leader: False if the leader must step down before it can be removed.
        settle_s: For how many seconds after a start or a change the system refuses the next change.
        enabled: False if membership changes need a server setting that is off because `Ensemble.changes_members` is.
    """

    members: Callable[[ServerAccess], Members]
    change: Callable[[ServerAccess, MemberChange], None]
    _: KW_ONLY
    joins_as: Sequence[Literal["voter", "learner"]] = ("voter",)
    starts_first: bool = True
    replacement: Literal["add-first", "remove-first"] = "add-first"
    same_host: bool = True
    removes_leader: bool = True
    settle_s: float = 0.0
    enabled: bool = True
