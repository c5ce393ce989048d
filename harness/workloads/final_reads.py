"""The final reads: once all faults are healed, every server lists all its values.

`durability` reports a committed value as lost if a final read is missing it. But a follower may lag, and a hastily
written `read_all` may stop after one page. So a list with missing values is recorded as `info`, with the reason, and
the server is asked again. The list is accepted only when data loss is the only explanation:

1.  If no server lists a value but `read` finds it, the value is not lost: `read_all` is incomplete.
2.  We write one more value, the *marker*. A server that lists the marker has caught up with everything before it. Its
    list is accepted once the same values have been missing for SETTLE_S.
3.  Without the marker, a list is accepted after PATIENCE_S if it has a value that was sent after a missing one was
    committed, or if even the leader is missing that value. In a cluster without a leader, every server may be behind.
    A server that is merely behind gets no final read, and `catch-up` checks its attempts.
4.  An empty list is accepted only if `read` works. A shell pipeline may print nothing and succeed after a failure.

A delayed replica only has to list the values that are older than its delay, so nobody waits for the rest.

In systems where only the leader serves reads, followers refuse (`fail`), and are not asked again after the leader's
final read. If two servers answer, the system is not of that kind, and a refusal is an error like any other.

A list with duplicates is read again, since a scan may repeat a value by chance. Values that are duplicated in both
lists are recorded (`repeats`).

If clients appended to lists, each server that gave its final read then returns every list (`FinalListReads`).
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, NamedTuple, cast

from onethrone.checker.text.plural import plural
from onethrone.harness.workloads.appends import Appends
from onethrone.harness.workloads.interface import ClientError, OutcomeUnknown, RegisterClient
from onethrone.harness.workloads.operations import NO_SESSION, Caller, IncompleteList, RegisterOperations, blames_server

UNWRITTEN = 0
"""A value that is never written. Reading it shows how the client reports a missing value."""
RETRY_PAUSE_S = 0.5
LIST_RETRY_PAUSE_S = 2.0
"""Longer than `RETRY_PAUSE_S`, because one attempt may add hundreds of reads to the history."""
SETTLE_S = 2.0
PATIENCE_S = 10.0
"""Seconds to wait for a lagging server. This and `SETTLE_S` are limited to half of the total time."""
ATTEMPT_S = 10.0
"""Minimum timeout in seconds for one server's attempt, if that much time is left."""


class _Gap(NamedTuple):
    """The committed values that are missing from a server's list, and since when (by `time.monotonic`)."""

    values: set[int]
    since: float


class FinalReads:
    """The final reads of one run.

    Args:
        session: Opens a session on a host. Raises one of NO_SESSION.
        leader: The host that leads, if that is known.
        due: Returns the committed values that a host must list now. By default, it must list all of them.
        leader_reads: Whether followers may refuse to list their values.
    """

    def __init__(
        self,
        hosts: Sequence[str],
        operations: RegisterOperations,
        session: Callable[[str], RegisterClient],
        leader: str | None,
        due: Callable[[str], set[int]] | None = None,
        *,
        leader_reads: bool,
    ) -> None:
        self._hosts = sorted(hosts, key=lambda host: host != leader)
        self._operations = operations
        self._session = session
        self._leader = leader
        self._due = due or (lambda _: operations.committed)
        self._leader_reads = leader_reads
        self._problems = dict.fromkeys(self._hosts, "there was no time left")
        """Why each host has no final read yet."""
        self._refusing: set[str] = set()
        self._gaps: dict[str, _Gap] = {}
        self._listed: set[int] = set()
        """The values that some server has listed."""
        self._found: set[int] = set()
        """The values that a list lacked, but `read` found."""
        self._repeated: list[int] = []
        """The values that the last list had more than once."""
        self._marker: int | None = None
        self._patience_s = PATIENCE_S

    @property
    def answered(self) -> list[str]:
        """The hosts whose final read of the stored values has succeeded."""
        return [host for host in self._hosts if host not in self._problems]

    def run(self, deadline_s: float) -> dict[str, str]:
        """Reads all values from each server, retrying for up to `deadline_s`. Returns the reason for each host that
        failed.
        """
        deadline = time.monotonic() + deadline_s
        self._patience_s = min(PATIENCE_S, deadline_s / 2)
        while True:
            for host in list(self._problems):
                if (remaining_s := deadline - time.monotonic()) > 0:
                    self._attempt(host, min(remaining_s, max(ATTEMPT_S, remaining_s / len(self._problems))))
            unread = {host: problem for host, problem in self._problems.items() if not self._may_stay_unread(host)}
            if not unread or time.monotonic() >= deadline:
                return unread
            if self._gaps and self._marker is None:
                self._marker = self._write_marker(deadline)
            time.sleep(min(RETRY_PAUSE_S, self._patience_s / 10))

    def _may_stay_unread(self, host: str) -> bool:
        """Returns True if `host` refuses reads as a follower may, and exactly one server has given its final read."""
        return self._leader_reads and host in self._refusing and len(self._problems) == len(self._hosts) - 1

    def _attempt(self, host: str, deadline_s: float) -> None:
        """Tries one final read on `host` in a new session, records it, and updates the host's entry in `_problems`."""
        began = time.monotonic()
        try:
            client = self._session(host)
        except NO_SESSION as error:
            self._problems[host] = str(error).partition("\n")[0]
            if blames_server(error):  # as `info`, since `fail` is a follower's refusal
                waited_ns = round((time.monotonic() - began) * 1e9)
                self._operations.record_connect_failure(host, waited_ns, self._problems[host], "read-all", "info")
            return
        with contextlib.closing(client):
            caller = Caller(host, client)
            outcome = self._operations.read_all(caller, lambda: self._list(caller, deadline_s))
            if outcome == "ok" and self._repeated:
                self._operations.complete(self._operations.invoke("repeats", None, host), "ok", self._repeated)
            if outcome == "ok":
                self._operations.read(caller, UNWRITTEN, client.read)
        if outcome == "fail":
            self._refusing.add(host)
        else:
            self._refusing.discard(host)
        if outcome == "ok":
            del self._problems[host]

    def _list(self, caller: Caller, deadline_s: float) -> set[int]:
        """Returns all values that the server lists, and notes duplicates and newly found committed values.

        Raises `ClientError` if the read fails, or if values are missing that may not be lost.
        """
        try:
            due = self._due(caller.host)
            listed = list(caller.client.read_all(deadline_s))
            values, repeated = set(listed), _repeats(listed)
            self._listed |= values
            if missing := due - values:
                self._check_gap(caller, values, missing)
            if repeated:  # a scan may repeat a value by chance, so keep only what a second scan repeats too
                repeated &= _repeats(caller.client.read_all(deadline_s))
            self._repeated = sorted(repeated)
        except ClientError as error:
            self._problems[caller.host] = str(error)
            raise
        self._operations.committed |= {value for value in values if 0 < value <= self._operations.last_value}
        return values

    def _check_gap(self, caller: Caller, values: set[int], missing: set[int]) -> None:
        """Returns if data loss is the only explanation for the committed values `missing` from the list `values`.

        Raises `OutcomeUnknown` if the server may still be catching up, or if the client's `read_all` looks broken.
        """
        gap = self._gaps.get(caller.host)
        if gap is None or gap.values != missing:
            gap = self._gaps[caller.host] = _Gap(missing, time.monotonic())
        first, age_s = min(missing), time.monotonic() - gap.since
        lacks = f"read_all is missing {plural(len(missing), 'committed value')} (the first is {first})"
        is_found = first not in self._listed and self._can_read(caller, first)
        if is_found:
            raise OutcomeUnknown(f"{lacks}, but read finds that value; read_all must list every value")
        if is_found is None and not values:
            raise OutcomeUnknown("read_all returned nothing, and read failed")
        if self._marker in values and age_s >= min(SETTLE_S, self._patience_s):
            return
        leader_answered = self._leader not in self._problems or self._leader in self._gaps
        # A cluster that lost all of its data may refuse the marker, because the table or parent node is gone too.
        has_leader = self._leader in self._gaps or self._marker is not None
        is_gone = first not in self._listed and leader_answered and has_leader
        latest = max(values, default=0)
        has_skipped = any(self._operations.was_written_after(latest, value) for value in missing)
        if age_s < self._patience_s or not (is_gone or has_skipped):
            raise IncompleteList(f"{lacks}; the server may not have caught up", values & self._operations.committed)

    def _can_read(self, caller: Caller, value: int) -> bool | None:
        """Returns whether a single `read` finds the value, now or earlier on any server. Returns None if the read
        fails.
        """
        try:
            if value not in self._found and caller.client.read(value) == value:
                self._found.add(value)
        except ClientError:
            return None
        return value in self._found

    def _write_marker(self, deadline: float) -> int | None:
        """Tries to write a new value on each server in turn. Returns the first that is acknowledged, or None."""
        for host in self._hosts:
            if time.monotonic() >= deadline:
                break
            try:
                client = self._session(host)
            except NO_SESSION:
                continue
            with contextlib.closing(client):
                outcome, value = self._operations.write(Caller(host, client))
            if outcome == "ok":
                return value
        return None


class FinalListReads:
    """Reads every list with an acknowledged append on every server.

    A read may be stale, and the checker goes by the last one. So a list that lacks an acknowledged value is read again
    for up to `PATIENCE_S`, as is one whose read failed.

    Args:
        session: Opens a session on a host. Raises one of NO_SESSION.
    """

    def __init__(
        self, hosts: Sequence[str], operations: RegisterOperations, session: Callable[[str], Any], appends: Appends
    ) -> None:
        self._operations = operations
        self._session = session
        self._appends = appends
        self._acknowledged = appends.acknowledged()
        self._pending = {host: deque(self._acknowledged) for host in hosts}
        """For each host, the keys that it has not yet returned with all their acknowledged values."""

    def run(self, deadline_s: float) -> None:
        """Reads the lists, newest first. Lists that are still unread after `deadline_s` are skipped."""
        began = time.monotonic()
        while True:
            hosts = [host for host, keys in self._pending.items() if keys]
            for position, host in enumerate(hosts):
                share_s = (began + deadline_s - time.monotonic()) / (len(hosts) - position)
                self._attempt(host, time.monotonic() + share_s)
            if not any(self._pending.values()) or time.monotonic() - began >= min(PATIENCE_S, deadline_s):
                return
            time.sleep(LIST_RETRY_PAUSE_S)

    def _attempt(self, host: str, deadline: float) -> None:
        """Reads the host's pending lists in a new session, until `deadline` (by `time.monotonic`) at most."""
        try:
            client = self._session(host)
        except NO_SESSION:
            return
        keys = self._pending[host]
        with contextlib.closing(client):
            for _ in range(len(keys)):
                if time.monotonic() >= deadline:
                    return
                key = keys.popleft()
                invocation = self._operations.invoke("read-list", [key, 0, None], host)
                read = partial(self._appends.invoke, client, invocation.value)
                outcome, answer = self._operations.perform(invocation, read)
                if outcome != "ok" or not self._acknowledged[key].issubset(cast(list[Any], answer)[2]):
                    keys.append(key)
                if outcome == "info":  # the session may be unusable
                    return


def _repeats(values: Iterable[int]) -> set[int]:
    """Returns the values that occur more often than the rarest value.

    The baseline is not always 1, because a command may print every value twice: as a key and as its value.
    """
    counts = Counter(values)
    usual = min(counts.values(), default=1)
    return {value for value, count in counts.items() if count > usual}
