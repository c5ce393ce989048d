"""Loses some of the replies that this host sends to a client, and resets their connections (`lose-replies`).

The reply that matters is the reply to a commit. We cannot recognize it, because the protocol is unknown and may be
encrypted. So the firewall counts the replies, and loses one after each *gap*. Every gap is one reply longer than the
last, so the loss moves through the client's conversation step by step, and must come to the commit:

    gap of 4    TLS  login  BEGIN  (INSERT)
    gap of 5    TLS  login  BEGIN  INSERT  (COMMIT)
    gap of 6    TLS  login  BEGIN  INSERT  COMMIT  (TLS)

Random losses would mostly hit the handshake of a client that connects for each request, and could miss every commit.
By default, the gaps are longer than in the example, so that a client's retry usually gets through.

The rules:

1.  A reply is a TCP segment with the flag PSH, which the kernel sets at the end of whatever a program writes.
2.  The firewall drops the reply, and adds the connection's ports to a set. It also drops every later reply of the
    connections in that set, so that TCP cannot retransmit.
3.  The injector polls the set, and aborts those connections, which sends the client a reset. The firewall cannot turn
    the reply itself into a reset, because recent kernels do not let a user namespace rewrite packets.
4.  The set is part of our nftables table, so whatever removes the table also ends this fault.
"""

from __future__ import annotations

import ipaddress
import itertools
import re

from onethrone.nemesis.injector import TABLE
from onethrone.nemesis.injector.host_code import HostCode
from onethrone.nemesis.injector.network import connections
from onethrone.nemesis.injector.network.net import INET, Link, LinkVerb, NftFirewall

VERB = "lose_replies"
"""The key in a request's link that asks for this fault. Its value is the first gap, in replies."""
GAPS = 16
"""How many gaps there are before they repeat. They reach every step of a request with up to as many replies."""
POLL_S = 0.025
"""Seconds between two polls of the set, and so about how long a client waits for its reset."""

_PORTS = "tcp sport . tcp dport"


def set_name(fault_id: str) -> str:
    """Returns the name of the nftables set that holds the connections that have lost a reply to this fault."""
    return "lost_" + fault_id


def parse_ports(listing: str) -> set[tuple[int, int]]:
    """Returns the local and the remote port of each connection in nft's listing of a set.

    >>> sorted(parse_ports("elements = { 5432 . 40112, 5432 . 40118 }"))
    [(5432, 40112), (5432, 40118)]
    """
    return {(int(local), int(remote)) for local, remote in re.findall(r"(\d+) \. (\d+)", listing)}


class LostReplies(LinkVerb):
    """Counts a dropped reply only once its connection was reset, because otherwise TCP sends it again."""

    name = VERB
    poll_s = POLL_S

    def set_declaration(self, fault_id: str) -> str:
        """Returns the name and the type of the fault's set, as `add set` takes them."""
        return "%s { type inet_service . inet_service; flags dynamic; size 4096; }" % set_name(fault_id)

    def matches(self, fault_id: str, destination: str, link: Link) -> list[str]:
        """Returns the nft expressions for the replies to drop. `destination` matches the packets to one client."""
        *positions, period = itertools.accumulate(range(link[VERB], link[VERB] + GAPS), initial=0)
        is_due = "numgen inc mod %d { %s }" % (period, ", ".join(map(str, positions)))
        replies = "%s tcp flags & (psh | rst) == psh" % destination
        return [
            "%s %s @%s" % (replies, _PORTS, set_name(fault_id)),
            "%s %s add @%s { %s }" % (replies, is_due, set_name(fault_id), _PORTS),
        ]

    def poll(self, firewall: NftFirewall, fault_id: str) -> int:
        """Resets the connections that have lost a reply to this fault, and returns how many. Raises Refused."""
        where = "%s %s %s" % (INET, TABLE, set_name(fault_id))
        ports = parse_ports(firewall.nft.run("list set " + where))
        if not ports:
            return 0
        peers = {ipaddress.ip_address(firewall.address_of(home)) for home in firewall.faults[fault_id].links}
        aborted = connections.abort_between(peers, ports)
        firewall.nft.run("delete element %s { %s }" % (where, ", ".join("%d . %d" % pair for pair in ports)))
        return aborted


HOST_CODE = HostCode(link_verbs={VERB: LostReplies()})
