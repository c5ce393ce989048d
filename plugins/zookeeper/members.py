"""Lists and changes ZooKeeper's members ("ZooKeeper Dynamic Reconfiguration" in its manual).

Each membership change is an incremental `reconfig`, and a learner is an observer.  The four-letter word `conf` shows
the configuration that a server has committed, while it serves.  Servers write each configuration into a file of their
own, and rewrite `zoo.cfg` to name that file.

The procedure: start the server with the members and itself in `zoo.cfg`, and add it.  Until then it follows without a
vote.  So does a server that was removed, until it is stopped.  A leader that is removed names its successor.
"""

from __future__ import annotations

import re
import time

from onethrone.checker.model.schema import Members
from onethrone.harness.systems import queries
from onethrone.harness.systems.members import MemberChange, Reconfiguration, ServerAccess, before_sending
from onethrone.harness.systems.zookeeper_protocol.settings import ZooKeeperSettings, server_line
from onethrone.harness.workloads.zookeeper import ZooKeeperClient
from onethrone.systems import Ensemble, OutcomeUnknown

CONFIG = {
    "reconfigEnabled": "true",
    "standaloneEnabled": "false",  # or else it refuses to go below two voters
    "skipACL": "yes",  # only a superuser may write the configuration's znode
    "4lw.commands.whitelist": "srvr,conf",
}
"""What `zoo.cfg` needs in a run that changes members."""

_SERVER = re.compile(r"^server\.(\d+)=.*:(participant|observer)\b", re.MULTILINE)
_KEEP_OWN_LINE = """\
file=$(sed -n 's/^dynamicConfigFile=//p' zoo.cfg)
[ -z "$file" ] || grep -q "^${0%%=*}=" "$file" || printf '\\n%s\\n' "$0" >> "$file"
exec "$@"
"""


class ZooKeeperMembers:
    """Lists and changes the ensemble's members through a server's client port."""

    def __init__(self, settings: ZooKeeperSettings, ensemble: Ensemble) -> None:
        self._settings = settings
        self._ensemble = ensemble

    def reconfiguration(self) -> Reconfiguration:
        """Returns the interface through which a run makes membership changes."""
        return Reconfiguration(
            self.members, self.change, joins_as=("voter", "learner"), enabled=self._ensemble.changes_members
        )

    def members(self, server: ServerAccess) -> Members:
        """Asks a server for the voters and observers. Raises OutcomeUnknown if it gives no reliable answer."""
        response = queries.request(server.connect(self._settings.client_port), "conf", server.deadline_s)
        if not re.search(r"^version=\w+", response, re.MULTILINE):  # the last line
            raise OutcomeUnknown(f"the server did not list its members: {response.strip()[:80]}")
        roles = {int(sid): role for sid, role in _SERVER.findall(response)}
        voters, learners = (
            tuple(host for host, node in self._ensemble.nodes.items() if roles.get(node.sid) == role)
            for role in ("participant", "observer")
        )
        if server.host in learners:  # perhaps only because of `join_wrapper`
            raise OutcomeUnknown("the server is an observer, so its member list is not reliable")
        return Members(voters, learners)

    def change(self, server: ServerAccess, step: MemberChange) -> None:
        """Sends a `reconfig` request that removes a member, or makes it a voter or an observer."""
        deadline, node = time.monotonic() + server.deadline_s, self._ensemble.nodes[step.host]
        with before_sending():
            client = ZooKeeperClient.connect(server.connect(self._settings.client_port), server.deadline_s)
        with client:
            left_s = max(0.0, deadline - time.monotonic())
            if step.action == "remove":
                client.reconfig(leaving=str(node.sid), deadline_s=left_s)
            else:
                client.reconfig(joining=self._line(step.host, step.action == "add-learner"), deadline_s=left_s)

    def join_wrapper(self, host: str) -> tuple[str, ...]:
        """Returns a command prefix that lets a joining server restart before it has been added.

        By then, the server has stored a configuration without itself, and would exit with "My id 4 not in the peer
        list". The prefix adds the server back as an observer, as an operator would. This does not change any quorum.
        """
        return ("sh", "-c", _KEEP_OWN_LINE, self._line(host, observes=True))

    def _line(self, host: str, observes: bool) -> str:
        """Returns the `server.N=...` configuration line for a host, including its client address."""
        return server_line(self._settings, self._ensemble.nodes[host], observes, with_client=True)
