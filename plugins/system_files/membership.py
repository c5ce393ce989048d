"""The table `[membership]` of a TOML system: commands that list and change the members.

    [membership]
    list = "thingctl members"                           # prints "n1 n2 n3 n4 learner"
    add = "thingctl add {member_id} {member_address}"
    remove = "thingctl remove {member_id}"

The rules:

1.  A command runs on the host of the server that is asked. `{member_id}` and the like describe the server that joins
    or leaves, and `{peers}` are the members after the step.
2.  A step that exits with 0 was accepted, and one that exits with `REFUSED` was refused. Any other outcome is unknown.
3.  `list` prints names of servers, with the word `learner` after each one that does not vote. An empty list, or one
    with an unknown name, is rejected, because a member that we overlook would count as removed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from onethrone.checker.model.schema import Members
from onethrone.harness.util.formats.toml import Problem, out_of_range
from onethrone.plugins.system_files.names import NameIndex
from onethrone.plugins.system_files.placeholders import OF_MEMBER, fill
from onethrone.plugins.system_files.tables import MembershipTable
from onethrone.systems import MemberChange, OutcomeUnknown, Reconfiguration, ServerAccess

KEYS = {"add-voter": "add", "add-learner": "add_learner", "promote": "promote", "remove": "remove"}
"""Maps each membership action to the key of its command in `[membership]`."""
LEARNER = "learner"

_TRANSIT_S = 0.5
"""Seconds of the deadline that are reserved for reporting why a command did not finish."""
_NAME = re.compile(r"""[^\s,"']+""")


def problems(table: MembershipTable, step_down: str) -> Iterator[Problem]:
    """Yields the mistakes in `[membership]`, such as missing commands.

    `step_down` is the file's command of that name.
    """
    yield from out_of_range(table, "membership")
    for key, is_given, what in (
        ("list", table.list, "lists the members that this server knows about"),
        (
            "add",
            table.add or table.add_learner,
            'adds {member_id} (if a new server joins on its own, write add = "true")',
        ),
        ("remove", table.remove, "removes {member_id}"),
        ("promote", table.promote or not table.add_learner, "promotes the learner that add_learner has added"),
        (
            "add_learner",
            table.add_learner or not table.promote,
            "adds a learner, which promote then turns into a voter",
        ),
    ):
        if not is_given or str(is_given).isspace():
            yield Problem("membership", key, f"is missing; set it to the command that {what}")
    if not (table.removes_leader or step_down):
        yield Problem(
            "membership",
            "removes_leader",
            "can only be false if you also set `step_down`, the command that makes the leader step down",
        )
    for key in ("list", "start"):
        if name := next((name for name in OF_MEMBER if f"{{{name}}}" in getattr(table, key)), ""):
            yield Problem("membership", key, f"{{{name}}} can only be used in {', '.join(KEYS.values())}")
    if table.remove and not any(f"{{{name}}}" in table.remove for name in (*OF_MEMBER, "peers", "others")):
        message = (
            "must name the server to remove, with a placeholder such as {member_id}; {id} is the server that runs "
            "the command"
        )
        yield Problem("membership", "remove", message)


@dataclass(frozen=True)
class MemberCommands:
    """Lists and changes the members of a cluster by running the commands of `[membership]`.

    Attributes:
        values: Takes a host and some members, and returns the values of that host's placeholders among them.
        argv: Takes a host, a shell command and its deadline in seconds, and returns the argv that runs it there.
    """

    table: MembershipTable
    names: NameIndex
    values: Callable[[str, Sequence[str]], Mapping[str, str]]
    argv: Callable[[str, str, float], Sequence[str]]

    def reconfiguration(self) -> Reconfiguration:
        """Returns the `Reconfiguration` through which the nemesis makes membership changes with these commands."""
        table = self.table
        roles: dict[Literal["voter", "learner"], str] = {"voter": table.add, "learner": table.add_learner}
        return Reconfiguration(
            self._members,
            self._change,
            joins_as=tuple(role for role, command in roles.items() if command),
            starts_first=table.starts_first,
            replacement=table.replacement,
            same_host=table.same_host,
            removes_leader=table.removes_leader,
            settle_s=table.settle_s,
        )

    def _run(self, server: ServerAccess, command: str) -> str:
        """Runs a shell command on the server's host, within the server's deadline, and returns its output."""
        within_s = max(server.deadline_s - _TRANSIT_S, server.deadline_s / 2)
        return server.run(self.argv(server.host, command, within_s))

    def _members(self, server: ServerAccess) -> Members:
        """Runs the `list` command on a server's host, and returns the voters and learners that it printed."""
        output = self._run(server, fill(self.table.list, self.values(server.host, ())))
        return parse_members(output, lambda name: self.names.host_of(name, server.host))

    def _change(self, server: ServerAccess, step: MemberChange) -> None:
        """Runs the command that adds, promotes or removes the member `step.host`, on the host of `server`."""
        others = [host for host in (*step.members.voters, *step.members.learners) if host != step.host]
        members = others if step.action == "remove" else [*others, step.host]
        changed_member = self.values(step.host, members)
        member_values = {name: changed_member[own] for name, own in OF_MEMBER.items()}
        values = {**self.values(server.host, members), **member_values}
        self._run(server, fill(getattr(self.table, KEYS[step.action]), values))


def parse_members(output: str, host_of: Callable[[str], str | None]) -> Members:
    """Parses the output of the `list` command: server names, with `learner` after each member that does not vote.

    `host_of` maps a name to its host. Raises OutcomeUnknown if a name is unknown, or if there is no voter.

    >>> parse_members("b, a\\nc learner\\n", {"a": "n1", "b": "n2", "c": "n3"}.get)
    Members(voters=('n1', 'n2'), learners=('n3',))
    """
    words = _NAME.findall(output)
    voters: set[str] = set()
    learners: set[str] = set()
    for name, next_word in zip(words, [*words[1:], ""], strict=False):
        if name == LEARNER:
            continue
        if (host := host_of(name)) is None:
            raise OutcomeUnknown(f"`list` printed {name[:80]!r}, which is not a known server name; see `aliases`")
        if next_word == LEARNER:
            learners.add(host)
        else:
            voters.add(host)
    if not voters:
        raise OutcomeUnknown("`list` did not print any voting member")
    return Members(tuple(sorted(voters)), tuple(sorted(learners - voters)))
