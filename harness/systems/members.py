"""How a system changes its members: the value of `ServerSpec.membership`.

The model.  A system offers single steps, and the harness builds procedures from them (`harness.runs.member_changes`).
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

from onethrone.checker.schema import ChangeAction, Members
from onethrone.harness import HarnessError
from onethrone.harness.workloads.connections import describe_error
from onethrone.harness.workloads.interface import Connect, OperationFailed, OutcomeUnknown


@dataclass(frozen=True)
class ServerAccess:
    """How a system's functions reach one running server, from the controller.

    Attributes:
        host: Its host.
        connect: Opens a connection to a TCP port of that host.
        run: Runs a command on that host, as root and with the server's programs, and returns its standard output.
            Raises `OperationFailed` with its standard error if it exits with `REFUSED`, and `OutcomeUnknown` if it
            fails in another way or takes too long.
        deadline_s: Seconds within which the function must return.
    """

    host: str
    connect: Connect
    run: Callable[[Sequence[str]], str]
    deadline_s: float


REFUSED = 3
"""The exit status by which a command says that it has certainly changed nothing."""


@contextlib.contextmanager
def before_sending() -> Iterator[None]:
    """Wrap what precedes the request for a step, such as connecting.  If that fails, the step is `OperationFailed`."""
    try:
        yield
    except (OSError, EOFError, HarnessError, OutcomeUnknown) as error:
        raise OperationFailed(f"not sent: {describe_error(error)}") from None


@dataclass(frozen=True)
class MemberChange:
    """One step of a change of members.

    Attributes:
        action: `add-voter`, `add-learner`, `promote` or `remove`.
        host: The host of the server that joins, is promoted or leaves.
        members: The members before the step, as far as the controller knows.
    """

    action: ChangeAction
    host: str
    members: Members


@dataclass(frozen=True)
class Reconfiguration:
    """How to list and change the members through one server.

    Attributes:
        members: Returns the members as that server itself knows them, by host.  It must not ask the leader for them.
            Any exception counts as no answer.
        change: Asks that server for a step, and returns once the system has accepted it.  Raises `OperationFailed` if
            the step has certainly not happened and never will.  Any other exception leaves the outcome unknown.  The
            harness asks the leader if it knows one, and may repeat a step.  Removals may be asked for at the same time.
        joins_as: The roles in which a server can join.  The first is that of the system's documented procedure.
        starts_first: Whether a server that joins is started before the step that adds it, rather than after.
        replacement: The documented order of a replacement: `add-first` or `remove-first`.
        same_host: Whether a server with empty data can join on a host whose server was removed.
        removes_leader: False if the procedure has the leader step down before it is removed.
        settle_s: Seconds after a start or a change for which the system refuses the next change.
        enabled: False if the servers need a setting for changes, and lack it because `Ensemble.changes_members` is off.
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
