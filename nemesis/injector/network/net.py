"""The host's faults of the network, as one nftables table of our own.

The model.  What is in force is a mapping from fault to links: for each address that packets come from, what happens to
them (drop, refuse, a share lost, a limited rate let through); or the host is isolated as if it were dead.
The whole table is rendered from the mapping and replaced in one transaction, so that no change of one fault
disturbs another and there is no instant without rules.

The rules:

1.  Only the tables named `onethrone` are touched.  That of the family inet exists while a fault is in force, and not a
    moment longer; those of ip and ip6 while a fault doubles packets, for which nftables has no rule in inet.  (netem
    can double packets, too.  But recent kernels allow it only where no other netem is on the device.)
    That of netdev exists while a fault diverts packets to a delay line (`nemesis.injector.network.delay_line`).
2.  Rules stand at priority -300, before those of a firewall, and drop, reset, or say which queue a packet leaves by;
    the control path and loopback are accepted first, for our chains alone.  Only faults of clients reach loopback.
3.  Each rule carries a comment (fault, number, verb), by which it is found again when the table is read back, and adds
    to its fault's counter: how many packets a fault took is part of the evidence that it did anything.
4.  Faults name hosts by their home addresses (`nemesis.injector.network.addresses`).  What comes from a host that has
    moved is matched by its MAC, so no cut ever depends on an address that is out of date.  What goes there is matched
    by the address in the book.
5.  An isolated host stands for a dead machine.  Before it is reachable again, its kernel forgets the connections that
    were closed in the meantime (`nemesis.injector.network.connections`).

`nft -i` is kept running: a change and the reading back cost 0.5 ms in it, and 5 to 15 ms in two new processes
(measured on two cores; a script for `nft -f -` that ends with `list` shows the table as it was before).
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import pwd
import re
import select
import shutil
import socket
import subprocess
import time
from collections.abc import Iterable
from typing import Any, NamedTuple

from onethrone.nemesis.injector import TABLE
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import NotInstalled, Refused
from onethrone.nemesis.injector.network import connections, delay_line, packet_queues
from onethrone.nemesis.injector.network.addresses import mac_of

Link = dict[str, Any]

FAULT_ID = re.compile(r"[A-Za-z0-9_]{1,64}\Z")

INET, DUP_FAMILIES, NETDEV = "inet", ("ip", "ip6"), "netdev"
"""The families of our tables: for everything else, for packets that are doubled, and for delay lines."""

# Printed by `describe tcp dport`, which changes nothing: the end of an answer of `nft -i`.
_END = b"payload expression, datatype inet_service"

_LOOPBACK = 'oifname "lo"'

MIN_BURST_BYTES = 3000  # two packets of Ethernet's size; less would let nothing through at all


class Nft:
    """A running `nft -i`, and a deadline on each of its answers."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self._process: subprocess.Popen[bytes] | None = None

    def run(self, *commands: str, deadline_s: float = 5.0) -> str:
        """Each command is one transaction.  Returns what nft printed, its errors included.  Raises Refused."""
        process = self._running()
        assert process.stdin is not None
        assert process.stdout is not None
        output, deadline_s = b"", DEADLINES.blocking(deadline_s)
        until = time.monotonic() + deadline_s
        try:
            process.stdin.write("".join(command + "\n" for command in commands).encode() + b"describe tcp dport\n")
            process.stdin.flush()
            while _END not in output or not output.endswith(b"\n"):
                ready, _, _ = select.select([process.stdout], [], [], max(0.0, until - time.monotonic()))
                chunk = os.read(process.stdout.fileno(), 1 << 16) if ready else b""
                if not chunk:
                    raise OSError("it did not answer within %g s: %r" % (deadline_s, output[-300:]))
                output += chunk
        except OSError as error:
            self.close()
            raise Refused("nft failed: %s" % error) from None
        return output[: output.index(_END)].decode("utf-8", "replace")

    def warm_up(self) -> None:
        self._running()

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.wait()
            for stream in (process.stdin, process.stdout):
                if stream is not None:
                    try:
                        stream.close()
                    except OSError:
                        continue

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None or self._process.poll() is not None:
            self.close()
            # HOME, since nft -i keeps a history file there.
            environment = dict(os.environ, HOME=self._folder, LC_ALL="C")
            try:
                self._process = subprocess.Popen(
                    [nft_path(), "-i"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                    env=environment, cwd=self._folder,
                )  # fmt: skip
            except OSError as error:
                raise Refused("cannot start nft: %s" % error) from None
        return self._process


def nft_path() -> str:
    path = shutil.which("nft", path=os.environ.get("PATH", "") + ":/usr/sbin:/sbin")
    if path is None:
        raise NotInstalled("nft is not installed on this host: apt install nftables")
    return path


_NEIGHBOR_DISCOVERY = "nd-neighbor-solicit, nd-neighbor-advert, nd-router-solicit, nd-router-advert"
"""By which hosts find each other in IPv6, as by ARP in IPv4, which is not filtered."""


def delete_tables(within_s: float = 20.0) -> list[str]:
    """Without a long-running nft, and whether our tables are there or not.  Returns those that are still there.

    It retries for `within_s`: a host on which an injector died may be short of memory, processes and time.  Raises
    Refused where nobody knows what is there.
    """
    until = time.monotonic() + within_s
    while True:
        for family in (INET, *DUP_FAMILIES, NETDEV):
            with contextlib.suppress(OSError, Refused, subprocess.TimeoutExpired):
                subprocess.run(
                    [nft_path(), "-f", "-"], input=_removal(family).encode(), timeout=DEADLINES.blocking(5), check=False
                )
        try:
            remaining = our_tables()
        except NotInstalled:
            return []  # without nft there are no rules
        except Refused:
            if time.monotonic() > until:
                raise
        else:
            if not remaining or time.monotonic() > until:
                return remaining
        time.sleep(0.2)


def _removal(family: str) -> str:
    return "add table %s %s; delete table %s %s" % (family, TABLE, family, TABLE)


def our_tables() -> list[str]:
    """Our tables of nftables on this host, as `nft` lists them: none where the kernel lets us see none, since we have
    made none there either.  Raises Refused."""
    try:
        result = subprocess.run(
            [nft_path(), "list", "tables"],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=DEADLINES.blocking(5),
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused("nft failed: %s" % error) from None
    return [line for line in result.stdout.decode("utf-8", "replace").splitlines() if line.split()[2:] == [TABLE]]


def lock_host() -> socket.socket | None:
    """Make the caller the only injector of this host while the socket is open; None if there is one already.

    An abstract socket's name exists once per network namespace, and ends with its process.
    """
    name = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        name.bind("\0%s-injector" % TABLE)
    except OSError:
        name.close()
        return None
    return name


class ControlPath(NamedTuple):
    """The controller's end of an SSH connection, and the port of ours that it came to."""

    address: str
    port: int


def control_path(ssh_connection: str) -> ControlPath | None:
    """From $SSH_CONNECTION; None where the connection is none of the network's (sshd -i says UNKNOWN)."""
    fields = ssh_connection.split()
    try:
        return ControlPath(str(ipaddress.ip_address(fields[0].split("%")[0])), int(fields[3]))
    except (IndexError, ValueError):
        return None


class ClientIsolation(NamedTuple):
    """Ports that nobody reaches, not even through loopback, except from some addresses and for one local user."""

    ports: list[int]
    spared_addresses: list[str]
    spared_uid: int | None = None


class NetFault(NamedTuple):
    """What one fault does here: links by the address that packets come from, or the whole host cut off."""

    links: dict[str, Link]
    isolate: bool = False
    cut: bool = True  # False in the half of a flap in which the links work
    port: int = 0  # if set, only packets to or from this port
    clients: ClientIsolation | None = None
    line: delay_line.Line | None = None  # if set, the packets to the links and of the clients go there instead

    def following(self, book: dict[str, str]) -> NetFault:
        """The fault for where the hosts are now.  The link of one that has moved also has its `mac`."""
        links = {
            book.get(home, home): {**link, "mac": mac_of(home)} if home in book else link
            for home, link in self.links.items()
        }
        clients = self.clients and self.clients._replace(
            spared_addresses=[book.get(home, home) for home in self.clients.spared_addresses]
        )
        return self._replace(links=links, clients=clients)


class Rules:
    """The faults in force, and the table that is made of them."""

    def __init__(self, folder: str) -> None:
        self.nft = Nft(folder)
        self.faults: dict[str, NetFault] = {}
        self.control: list[ControlPath] = []
        self.book: dict[str, str] = {}
        """By the home address of each host that has moved, where it is now."""
        self._other_families: list[str] = []
        """The families beside inet of which there is a table."""

    def set(self, fault_id: str, fault: NetFault | None) -> dict[str, Any]:
        """Put a fault in force, change it, or (None) undo it; returns what was read back from the kernel.

        Raises Refused, and then the kernel holds what it held before.
        """
        before, counters = dict(self.faults), {}
        if fault is None:
            if fault_id not in self.faults:
                return {"rules": 0}
            counters = self._packets(self.nft.run(*self._listing())).get(fault_id, {})
            if self.faults[fault_id].isolate:
                counters.update(self._forget_closed_connections())
            del self.faults[fault_id]
        else:
            self.faults[fault_id] = fault
        try:
            listing = self._replace(removed=fault_id if fault is None else None)
        except Refused:
            self.faults = before
            raise
        verified = {"rules": sum(1 for comment in _comments(listing) if comment.split()[0] == fault_id)}
        if fault is None:
            verified.update(counters)
        return verified

    def heal(self) -> None:
        """Undo all faults.  Raises Refused if the table is still there, and the faults with it."""
        if any(fault.isolate for fault in self.faults.values()):
            self._forget_closed_connections()
        before, self.faults = self.faults, {}
        try:
            self._replace(None)
        except Refused:
            self.faults = before
            raise

    def _forget_closed_connections(self) -> dict[str, int]:
        return connections.forget_closed(spared_ports={path.port for path in self.control})

    def refresh(self) -> None:
        """After the control path has changed."""
        if self.faults:
            self._replace(None)

    def follow(self, book: dict[str, str]) -> None:
        """Render every fault for this book, in one transaction.  Raises Refused, and then the old book holds."""
        before, self.book = self.book, book
        try:
            self.refresh()
        except Refused:
            self.book = before
            raise

    def address_of(self, home: str) -> str:
        """Where the host with this home address is now."""
        return self.book.get(home, home)

    def _current(self) -> dict[str, NetFault]:
        return {fault_id: fault.following(self.book) for fault_id, fault in self.faults.items()}

    def close(self) -> None:
        self.nft.close()

    def _replace(self, removed: str | None) -> str:
        if not self.faults:
            output = self.nft.run(*map(_removal, (INET, *self._other_families)), "list tables")
            if any(line.split()[2:] == [TABLE] for line in output.splitlines()) or "Error:" in output:
                raise Refused("cannot remove the nftables table %s: %s" % (TABLE, output.strip()))
            self._other_families = []
            return ""
        before, rules = self._other_families, [rule for fault in self._current().items() for rule in _rules(*fault)]
        self._other_families = sorted({rule.family for rule in rules} - {INET})
        script, expected = self._render(rules, removed, before)
        try:
            return self._load(script, expected)
        except Refused:
            # Any of these tables may exist now.  One that we forgot would keep its rules after the next change.
            self._other_families = sorted({*before, *self._other_families})
            raise

    def _load(self, script: str, expected: list[str]) -> str:
        """Run the script, and return the listing of our tables.  Raises Refused unless it has the expected comments."""
        output = self.nft.run(script, *self._listing())
        if "Error:" in output:
            raise Refused("nft rejected the rules: %s" % _first_error(output))
        actual = _comments(output)
        if actual != expected:
            raise Refused(
                "the installed nftables rules differ from the requested rules: missing %s, unexpected %s"
                % (sorted(set(expected) - set(actual)), sorted(set(actual) - set(expected)))
            )
        return output

    def _listing(self) -> list[str]:
        return ["list table %s %s" % (family, TABLE) for family in (INET, *self._other_families)]

    def _render(self, rules: list[Rule], removed: str | None, before: list[str]) -> tuple[str, list[str]]:
        """The script, and the comments that it leaves.  `before`: the families beside inet that had a table."""
        commands = self._render_lines(rules) if NETDEV in self._other_families else []
        for family in (INET, *(family for family in self._other_families if family != NETDEV)):
            table = "%s %s" % (family, TABLE)
            commands.append("add table " + table)
            for chain in ("input", "output"):
                hook = "{ type filter hook %s priority -300; policy accept; }" % chain
                commands += ["add chain %s %s %s" % (table, chain, hook), "flush chain %s %s" % (table, chain)]
            commands += ["add counter %s c_%s" % (table, fault_id) for fault_id in self.faults]
            accepted = []
            for peer in sorted(set(self.control)):
                peer_family = "ip6" if ":" in peer.address else "ip"
                if family == INET and peer_family == "ip6":  # or its neighbors forget the way there within a minute
                    accepted += [
                        "%s icmpv6 type { %s } accept" % (chain, _NEIGHBOR_DISCOVERY) for chain in ("input", "output")
                    ]
                if family in (INET, peer_family):
                    accepted.append("input %s saddr %s tcp dport %d accept" % (peer_family, peer.address, peer.port))
                    accepted.append("output %s daddr %s tcp sport %d accept" % (peer_family, peer.address, peer.port))
            accepted += [rule.text for rule in rules if rule.family == family and rule.on_loopback]
            accepted += ['input iifname "lo" accept', 'output oifname "lo" accept']
            fault_rules = [rule.text for rule in rules if rule.family == family and not rule.on_loopback]
            commands += ["add rule %s %s" % (table, text) for text in accepted + fault_rules]
            if removed is not None and (family == INET or family in before):
                # It is added first, because an earlier try that timed out may have deleted it.
                commands += ["%s counter %s c_%s" % (verb, table, removed) for verb in ("add", "delete")]
        commands += [_removal(family) for family in before if family not in self._other_families]
        return "; ".join(commands), sorted(rule.comment for rule in rules)

    def _render_lines(self, rules: list[Rule]) -> list[str]:
        """The table that diverts packets to delay lines.  It is made anew, since its chains depend on the faults."""
        table = "%s %s" % (NETDEV, TABLE)
        chain = 'add chain %s %%s { type filter hook %%s device "%%s" priority -300; policy accept; }' % table
        commands = [_removal(NETDEV), "add table " + table, chain % ("read", "ingress", delay_line.LOOPBACK)]
        texts = ["read meta mark %d-%d drop" % (delay_line.FIRST_MARK + 256, delay_line.LAST_MARK)]
        queues = _queues(self._current().values())
        for device in sorted({device for fault in self.faults.values() if fault.line for device in fault.line.inlets}):
            name = _egress_chain(device)
            commands.append(chain % (name, "egress", device))
            texts += ["%s %s tcp sport %d accept" % (name, _to(peer.address), peer.port) for peer in self.control]
            # A packet that comes out of a line has forgotten its queue.
            texts += ["%s %s meta priority set %s continue" % (name, *queue) for queue in queues]
        texts += [rule.text for rule in sorted(rules, key=lambda rule: rule.line_mark) if rule.family == NETDEV]
        return commands + ["add rule %s %s" % (table, text) for text in texts]

    def _packets(self, listing: str) -> dict[str, dict[str, int]]:
        rows = re.findall(r"counter c_(\w+) \{\s*packets (\d+) bytes (\d+)", listing)
        counters: dict[str, dict[str, int]] = {}
        for fault_id, packets, size in rows:
            counter = counters.setdefault(fault_id, {"packets": 0, "bytes": 0})
            counter["packets"] += int(packets)
            counter["bytes"] += int(size)
        return counters

    def packets(self) -> dict[str, dict[str, int]]:
        """By fault: how many packets and bytes it has taken so far."""
        return self._packets(self.nft.run(*self._listing())) if self.faults else {}


class Rule(NamedTuple):
    """A rule that does something to packets."""

    family: str
    text: str
    comment: str
    on_loopback: bool = False
    line_mark: int = 0


def _rules(fault_id: str, fault: NetFault) -> list[Rule]:
    if fault.line is not None:
        return _line_rules(fault_id, fault, fault.line)
    rules = []
    for number, (chain, match, verb) in enumerate(_matches(fault)):
        comment, (name, *to) = "%s %d %s" % (fault_id, number, verb), verb.split()
        ending = "reject with tcp reset" if name == "reset" else "drop"
        statement = {"queue": "meta priority set %s", "duplicate": "dup to %s"}[name] % to[0] if to else ending
        family = match.split()[0] if name == "duplicate" else INET
        rules.append(
            Rule(
                family,
                '%s %s counter name c_%s %s comment "%s"' % (chain, match, fault_id, statement, comment),
                comment,
                match.startswith(_LOOPBACK),
            )
        )
    return rules


def _line_rules(fault_id: str, fault: NetFault, line: delay_line.Line) -> list[Rule]:
    rules: list[Rule] = []
    for device, mark in line.inlets.items():
        on_loopback = device == delay_line.LOOPBACK
        matches = [] if on_loopback else [_to(address) + port for address in fault.links for port in _ports(fault)]
        matches += _client_traffic(fault.clients, on_loopback) if fault.clients else []
        unseen = "%s meta mark != %d-%d" % (_egress_chain(device), line.mark, delay_line.LAST_MARK)
        divert = "meta mark set %d %s" % (mark, "accept" if on_loopback else 'fwd to "%s"' % delay_line.LOOPBACK)
        for match in matches:
            comment = "%s %d line" % (fault_id, len(rules))
            text = '%s %s %s comment "%s"' % (unseen, match, divert, comment)
            rules.append(Rule(NETDEV, text, comment, line_mark=line.mark))
    return rules


def _client_traffic(isolation: ClientIsolation, on_loopback: bool) -> list[str]:
    """What the server sends to its clients.  Where a user is spared, on loopback it is what they send instead."""
    if not on_loopback:
        return [match for chain, match, _ in _remote_client_matches(isolation) if chain == "output"]
    if isolation.spared_uid is None:
        return ["tcp sport " + _set(isolation.ports)]
    return ["tcp dport %s meta skuid != %d" % (_set(isolation.ports), isolation.spared_uid)]


def _queues(faults: Iterable[NetFault]) -> list[tuple[str, str]]:
    """The match and the class of each queue."""
    matches = [match for fault in faults if fault.line is None for match in _matches(fault)]
    return [(match, verb.split()[1]) for _, match, verb in matches if verb.startswith("queue ")]


def _egress_chain(device: str) -> str:
    return "from_" + device.encode().hex()


def _to(address: str) -> str:
    return "%s daddr %s" % ("ip6" if ":" in address else "ip", address)


def _set(ports: list[int]) -> str:
    return "{ %s }" % ", ".join(map(str, ports))


def _ports(fault: NetFault) -> list[str]:
    """What to add to a match, for each of the ways in which a packet may have the fault's port."""
    matches = [" %s %s %d" % (name, end, fault.port) for name in ("tcp", "udp") for end in ("dport", "sport")]
    return matches if fault.port else [""]


def _matches(fault: NetFault) -> list[tuple[str, str, str]]:
    if not fault.cut:
        return []
    if fault.isolate:
        return [("input", "", "isolate"), ("output", "", "isolate")]
    matches = _client_matches(fault.clients) if fault.clients else []
    for address, link in fault.links.items():
        for port_match in _ports(fault):
            matches += _link_matches(address, link, port_match)
    return matches


def _link_matches(address: str, link: Link, port_match: str) -> list[tuple[str, str, str]]:
    family = "ip6" if ":" in address else "ip"
    source, destination = ("%s %s %s%s" % (family, end, address, port_match) for end in ("saddr", "daddr"))
    if "mac" in link:
        source = "ether saddr %s%s" % (link["mac"], port_match)
    matches = []
    if link.get("class"):
        matches.append(("output", destination, "queue %s" % link["class"]))
    if link.get("duplicate"):
        match = "%s %s" % (destination, _share(link["duplicate"]["percent"]))
        matches.append(("output", match, "duplicate %s" % address))
    if link.get("drop"):
        matches.append(("input", source, "drop"))
    if link.get("refuse") and "udp" not in port_match:  # whichever end sends first gets a reset
        matches.append(("input", source + " tcp flags & rst == 0", "reset"))
        matches.append(("output", destination + " tcp flags & rst == 0", "reset"))
    if link.get("refuse") and "tcp" not in port_match:
        matches.append(("input", source if port_match else source + " meta l4proto != tcp", "drop"))
    if link.get("loss_percent"):
        matches.append(("input", "%s %s" % (source, _share(link["loss_percent"])), "loss"))
    if link.get("bytes_per_s"):
        rate = int(link["bytes_per_s"])
        limit = "limit rate over %d bytes/second burst %d bytes" % (rate, max(MIN_BURST_BYTES, rate // 4))
        matches.append(("input", "%s %s" % (source, limit), "rate"))
    return matches


def _client_matches(isolation: ClientIsolation) -> list[tuple[str, str, str]]:
    """On loopback a new connection is reset, or sshd would complete it long after its client has given up.

    Only a packet that is being sent has a user.  So where one is spared, loopback loses requests, not responses.
    """
    ports = _set(isolation.ports)
    requests = "%s tcp dport %s" % (_LOOPBACK, ports)
    if isolation.spared_uid is not None:
        requests += " meta skuid != %d" % isolation.spared_uid
    matches = [("output", requests + " tcp flags & syn != 0", "reset"), ("output", requests, "drop")]
    if isolation.spared_uid is None:
        matches.append(("output", "%s tcp sport %s tcp flags & rst == 0" % (_LOOPBACK, ports), "drop"))
    return matches + _remote_client_matches(isolation)


def _remote_client_matches(isolation: ClientIsolation) -> list[tuple[str, str, str]]:
    matches = []
    for family, version in (("ip", 4), ("ip6", 6)):
        spared = ", ".join(address for address in isolation.spared_addresses if (":" in address) == (version == 6))
        for chain, remote, local in (("input", "saddr", "dport"), ("output", "daddr", "sport")):
            others = "%s %s != { %s }" % (family, remote, spared) if spared else "%s version %d" % (family, version)
            matches.append((chain, "%s tcp %s %s" % (others, local, _set(isolation.ports)), "drop"))
    return matches


def abort_refused(links: dict[str, Link], control: list[ControlPath], port: int = 0) -> None:
    """Abort the connections that exist on links that refuse, except for the control path.

    A client that awaits an answer sends nothing, so no rule can reset it, and it would hang as in a partition.  It
    still does on a kernel without CONFIG_INET_DIAG_DESTROY.
    """
    peers = {ipaddress.ip_address(address) for address, link in links.items() if link.get("refuse")}
    if peers:
        connections.abort_to(peers, port, spared_ports={path.port for path in control})


def _share(percent: float) -> str:
    """Matches a random share of the packets; nothing where that is all of them."""
    share = max(1, round(float(percent) * 100))
    return "numgen random mod 10000 < %d" % share if share < 10_000 else ""


def _comments(listing: str) -> list[str]:
    """Of the rules that do something, sorted; those that only let pass have none."""
    return sorted(re.findall(r' comment "([^"]*)"', listing))


def _first_error(output: str) -> str:
    return next((line for line in output.splitlines() if "Error:" in line), output.strip())


LINK_VERBS = ("drop", "refuse", "loss_percent", "bytes_per_s", "duplicate")


def check_links(links: object) -> dict[str, Link]:
    """The links of a request.  Raises Refused, naming the address and what is wrong with it."""
    if not isinstance(links, dict) or not links:
        raise Refused('"links" must be an object: address -> what happens to packets from it')
    checked = {}
    for address, link in links.items():
        try:
            literal = str(ipaddress.ip_address(address))
        except ValueError:
            raise Refused("links: %r is not an IP address" % address) from None
        if not isinstance(link, dict) or not link or set(link) - {*LINK_VERBS, *packet_queues.VERBS}:
            raise Refused(
                "links: %s: must contain one or more of %s" % (address, ", ".join(LINK_VERBS + packet_queues.VERBS))
            )
        for verb in ("loss_percent", "bytes_per_s"):
            number = link.get(verb, 1)
            if isinstance(number, bool) or not isinstance(number, (int, float)) or not 0 < number <= 1e10:
                raise Refused("links: %s: %s: %r is not a number above 0" % (address, verb, number))
        duplicate = link.get("duplicate", {"percent": 1})
        percent = duplicate.get("percent") if isinstance(duplicate, dict) else None
        if isinstance(percent, bool) or not isinstance(percent, (int, float)) or not 0 < percent <= 100:
            raise Refused("links: %s: duplicate: percent: %r must be above 0 and at most 100" % (address, percent))
        if link.get("loss_percent", 1) > 100:
            raise Refused("links: %s: loss_percent is more than 100" % address)
        checked[literal] = link
    return checked


def check_port(port: object) -> int:
    """A port of a request.  Raises Refused."""
    if isinstance(port, bool) or not isinstance(port, int) or not 0 < port < 1 << 16:
        raise Refused("port: %r is not a whole number between 1 and 65535" % (port,))
    return port


def check_clients(clients: object) -> ClientIsolation:
    """The `clients` of a request.  Raises Refused."""
    if not isinstance(clients, dict) or not isinstance(clients.get("ports"), list):
        raise Refused('"clients" must be an object with a list of "ports"')
    if not clients["ports"]:
        raise Refused("the system does not declare a client port; set the fault's `port` parameter")
    try:
        addresses = [str(ipaddress.ip_address(address)) for address in clients.get("spared", ())]
        uid = pwd.getpwnam(clients["user"]).pw_uid if clients.get("user") else None
    except (ValueError, TypeError, KeyError) as error:
        raise Refused("clients: %s" % error) from None
    return ClientIsolation([check_port(port) for port in clients["ports"]], addresses, uid)
