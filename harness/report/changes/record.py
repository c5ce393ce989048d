"""The record of a leader change, and the list of possible causes.

    n1  leads ==========|                      |
    n2                  |                      | leads ==========
                      since                  until

In a run, the faults are known, so a cause mostly says what a fault did. Imported logs name no faults, so there a cause
says what the servers observed. Both use the same cause for the same event. To add a cause, list it in `Cause`, add its
wording to `CAUSES`, and return it from a finder.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

import msgspec

from onethrone.checker.history.op import Time
from onethrone.checker.model.results import seconds
from onethrone.checker.text import synonyms

Cause = Literal[
    "start",  # nobody is known to have led before
    "killed",  # a fault ended the leader's process
    "stopped",  # it was shut down
    "crashed",  # its process ended, and no known fault did that
    "paused",  # it made no progress for a while: a fault paused it, or it logged a stall
    "disk-slow",  # a server logged a slow write
    "disk-full",  # a server had no space to write
    "disk-failed",  # its disk returned an error
    "bad-certificate",  # a server refused a certificate
    "failed",  # it logged another error that ended its role
    "transferred",  # it was asked to transfer leadership
    "removed",  # it was removed from the cluster
    "isolated",  # one fault isolated it from a quorum, or from the lock service
    "refused",  # the lock service refused its connections
    "store-lost",  # the lock service did not work
    "store-slow",  # the lock service answered too late, or not at all
    "store-error",  # the lock service answered with an error
    "lock-lost",  # the lock service worked, and said that the lock was gone or had another owner
    "degraded",  # a minor fault, such as packet loss, may have cost it the lease
    "lost-quorum",  # too many of its followers were down or out of reach
    "abandoned",  # its followers gave up on it, although no fault kept them apart
    "deposed",  # it saw a higher epoch
    "disrupted",  # that epoch came from a server that had been removed
    "resigned",  # it stepped down for another reason
    "disconnected",  # the others' connections to it were closed or refused
    "unresolved",  # they could not resolve a name
    "silent",  # they heard nothing from it in time
    "unreachable",  # they lost contact with it, and do not say how
    "unknown",
]


class CauseWords(NamedTuple):
    """The wording of one cause. `in_run` is empty if only logs can show the cause."""

    label: str
    """A short name for a heading or a count."""
    in_run: str = ""
    """The clause for a run, about the `old` leader. Verb fields such as `was` and `hit` set the tense."""


CAUSES: dict[Cause, CauseWords] = {
    "start": CauseWords("start"),
    "killed": CauseWords("killed", "{old} {was} killed"),
    "stopped": CauseWords("stopped", "{old} {was} stopped"),
    "crashed": CauseWords("crashed", "{old} {crashed}, although no fault {had} killed it"),
    "paused": CauseWords("paused", "{old} {hit} paused"),
    "disk-slow": CauseWords("slow disk"),
    "disk-full": CauseWords("full disk"),
    "disk-failed": CauseWords("failing disk"),
    "bad-certificate": CauseWords("bad certificate"),
    "failed": CauseWords("error"),
    "transferred": CauseWords("asked to step down", "{old} {hit} asked to step down"),
    "removed": CauseWords("removed", "{old} {was} {probably}removed from the cluster"),
    "isolated": CauseWords("isolated", "{old} {hit} isolated from {servers}"),
    "refused": CauseWords("connection refused", "{old} {was} isolated from {servers} by connection resets"),
    "store-lost": CauseWords("lock service unavailable", "the lock service {was} unavailable"),
    "store-slow": CauseWords("slow lock service", "the lock service {was} too slow to respond to {old}"),
    "store-error": CauseWords("lock service error"),
    "lock-lost": CauseWords("lock lost"),
    "degraded": CauseWords("minor fault", "the {fault} {was} active"),
    "lost-quorum": CauseWords("lost its quorum", "{old} {lost} contact with {servers}, and with that its quorum"),
    "abandoned": CauseWords("lost its followers", "{old} {lost} its quorum when {servers} {stopped} following it"),
    "deposed": CauseWords("deposed by a higher {epoch}", "{old} {was} {probably}deposed by {servers}'s higher {epoch}"),
    "disrupted": CauseWords(
        "deposed by a removed server",
        "{old} {was} {probably}deposed by the higher {epoch} of {servers}, a removed server",
    ),
    "resigned": CauseWords("stepped down", "{old} {stepped} down"),
    "disconnected": CauseWords("disconnected"),
    "unresolved": CauseWords("DNS failure"),
    "silent": CauseWords("timeout"),
    "unreachable": CauseWords("unreachable"),
    "unknown": CauseWords("unknown", "{old} {was} replaced for no known reason"),
}


@synonyms.with_terms
class LeaderChange(msgspec.Struct):
    """A leader change: an election, a lease failover, or an outage between two leaders in imported logs.

    Attributes:
        since: When the old leader lost leadership (with a lease: when it last worked as leader), in nanoseconds since
            the start of the history. `start_s` is the same time in seconds.
        until: When a quorum followed the new leader (with a lease: when it first worked as leader). If there was no
            new leader, when the wait ended.
        old_leader: The previous leader's host. None in the first election, or if the logs do not name it.
        new_leader: The new leader's host. None if the history ends without a leader.
        epoch: The new leader's epoch, term or fencing token. None if the system does not report one.
        new_op: The index of the op that shows the new leader. None if there was no new leader.
        group: The name of the group, in a system with one leader per group. Otherwise None.
        cause: Why the old leader lost leadership, such as "killed", "paused" or "isolated". The cause of the first
            election is "start".
        fault: The ID of the fault that caused the change, such as "f2". None if no fault did.
        inferred: True if the history suggests the cause but does not prove it.
    """

    since: Time
    until: Time
    old_leader: str | None
    new_leader: str | None = None
    epoch: int | None = msgspec.field(default=None, name="new_epoch")
    new_op: int | None = None
    group: str | None = None
    cause: Cause = "unknown"
    fault: str | None = None
    inferred: bool = False

    @property
    def length_ns(self) -> int:
        """The time without a leader, in nanoseconds. Negative if two lease holders overlapped."""
        return self.until - self.since

    @property
    def start_s(self) -> float:
        """`since` in seconds, rounded to the millisecond."""
        return seconds(self.since)

    @property
    def duration_s(self) -> float:
        """`length_ns` in seconds, rounded to the millisecond.  With a lease, the first election has 0."""
        return seconds(self.length_ns)

    def plain(self) -> LeaderChange:
        """Returns this change as a plain `LeaderChange`, without the evidence that subclasses add.

        Returns:
            A copy with only the fields of this class.
        """
        return LeaderChange(*(getattr(self, name) for name in LeaderChange.__struct_fields__))
