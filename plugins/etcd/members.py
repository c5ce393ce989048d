"""Lists and changes etcd's members, over the JSON gateway (etcd's "Runtime reconfiguration").

etcd knows a member by an id and a peer URL. The id of an initial member is a hash of its URL and the
cluster's token. That of an added member also hashes the second in which it was added, so nobody knows it beforehand.
A host therefore keeps its initial id as its identity, and `MemberIds` maps the ids that it gets later to that one.

The procedure: add the member as a learner, start it with `initial-cluster-state=existing`, and promote it. A
replacement removes first (etcd's FAQ, "Should I add a member before removing an unhealthy member?").
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Mapping, Sequence
from typing import Any

from onethrone.checker.model.schema import Members
from onethrone.harness.systems.members import MemberChange, Reconfiguration, ServerAccess, before_sending
from onethrone.harness.workloads.connections import remaining_s
from onethrone.plugins.etcd.client import EtcdSession
from onethrone.systems import DesignedExit, OperationFailed, OutcomeUnknown

HEALTH_INTERVAL_S = 5.0
"""etcd refuses a change until it has been connected to its peers for this long."""

_REFUSED = re.compile(
    "unhealthy cluster|not enough started members|too many learner|which is in sync with leader|member not found"
    "|Peer URLs already exists|member ID already exist|rpc not supported for learner"
)
"""Matches errors that prove that a change was not made: it was never proposed, or was committed and rejected."""
_IS_VOTER = "etcdserver: can only promote a learner member"


def join_exits() -> list[DesignedExit]:
    """Returns the exits that are expected of a newly added member during faults.

    A new member asks its peers for the member list only once. It exits if none answers, or if the first lags behind.
    """
    faults = ("add-member", "replace-member", "partition", "pause", "kill")
    lines = ("cannot fetch cluster info from peer urls", "error validating peerURLs")
    return [DesignedExit(faults=faults, line=line) for line in lines]


class MemberIds:
    """The ids of a run's members. All parsers share them: a server may follow a leader that it has not seen added.

    Args:
        urls: The peer URL of each host.
        identities: The identity of each host.
        found: `Ensemble.found_names`, which outlasts an upgrade.
    """

    def __init__(self, urls: Mapping[str, str], identities: Mapping[str, str], found: dict[str, Sequence[str]]) -> None:
        self.urls = urls
        self._hosts = {url: host for host, url in urls.items()}
        self._identities = identities
        self._found = found

    def learn(self, member: str, url: str) -> None:
        """Records that the member with this hexadecimal ID runs on the host with this peer URL.

        Ignores unknown URLs.
        """
        host = self._hosts.get(url)
        if not host:
            return
        known = self._found.get(host, ())
        if member not in known:
            self._found[host] = (*known, member)

    def identity(self, member: str) -> str:
        """Returns the identity of the host that has or had this member ID. An unknown ID is returned unchanged."""
        for host, identity in self._identities.items():
            if member in self._found.get(host, ()):
                return identity
        return member


class EtcdMembers:
    """Lists and changes etcd's members, through requests to the client port `port`."""

    def __init__(self, ids: MemberIds, port: int) -> None:
        self._ids = ids
        self._port = port

    def reconfiguration(self) -> Reconfiguration:
        """Returns the `Reconfiguration` through which the nemesis makes membership changes in etcd."""
        return Reconfiguration(
            self.members,
            self.change,
            joins_as=("learner", "voter"),
            starts_first=False,
            replacement="remove-first",
            settle_s=HEALTH_INTERVAL_S,
        )

    def members(self, server: ServerAccess) -> Members:
        """Returns the voters and learners according to one server's own copy. In some releases, learners refuse."""
        with self._session(server) as session:
            listed = self._list(session, server.deadline_s)
        learners = tuple(host for host, member in listed.items() if member.get("isLearner"))
        return Members(tuple(host for host in listed if host not in learners), learners)

    def change(self, server: ServerAccess, step: MemberChange) -> None:
        """Asks a server to add, promote or remove a member.

        Raises `OperationFailed` if the change certainly was not made, and `OutcomeUnknown` if it may have been made.
        """
        deadline = time.monotonic() + server.deadline_s
        with contextlib.ExitStack() as stack:
            with before_sending():
                session = stack.enter_context(self._session(server))
                endpoint, request = self._request(step, self._list(session, remaining_s(deadline)))
            try:
                response = session.call(f"cluster/member/{endpoint}", request, remaining_s(deadline))
            except OutcomeUnknown as error:
                if str(error) == _IS_VOTER:  # an earlier attempt has already promoted the member
                    return
                if _REFUSED.search(str(error)):
                    raise OperationFailed(str(error), error.code) from None
                raise error from None
        self._by_host(response.get("members", ()))  # to learn the ID of a member that was just added

    def _request(self, step: MemberChange, listed: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
        """Returns the endpoint name and the body of the request for a change. `listed` has the current members by host.

        Raises `OperationFailed` if the member to promote or remove is not listed.
        """
        if step.action in ("add-voter", "add-learner"):
            return "add", {"peerURLs": [self._ids.urls[step.host]], "isLearner": step.action == "add-learner"}
        if step.host not in listed:
            raise OperationFailed(f"{step.host} is not in the server's member list")
        return step.action, {"ID": listed[step.host]["ID"]}

    def _session(self, server: ServerAccess) -> contextlib.closing[EtcdSession]:
        """Opens a session with a server's client port, as a context manager that closes it."""
        return contextlib.closing(EtcdSession(server.connect(self._port), server.deadline_s))

    def _list(self, session: EtcdSession, deadline_s: float) -> dict[str, Any]:
        """Requests the member list, and returns its entries by host."""
        return self._by_host(session.call("cluster/member/list", {}, deadline_s)["members"])

    def _by_host(self, members: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
        """Returns the entries of etcd's member list by host, in host order, and records their member IDs."""
        by_url = {member["peerURLs"][0]: member for member in members}
        for url, member in by_url.items():
            self._ids.learn(f"{int(member['ID']):x}", url)
        return {host: by_url[url] for host, url in self._ids.urls.items() if url in by_url}
