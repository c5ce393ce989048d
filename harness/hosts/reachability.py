"""How hosts reach each other: the address of each that its peers use, and whether they can use it, found by trying.

The model.  Every host listens at its *candidates*, on the very ports that its server will use.  Then every host
connects to every other.  Whoever answers sends a token, so a caller knows which host it was: on a virtual machine of
Vagrant's, 10.0.2.15 answers, and is the machine itself.  A host's address is its first candidate that every peer
reached.

The first of these rules that applies gives a host's candidates:

1.  the address that the plan gives it (`[hosts] addresses = { n1 = "10.99.0.1" }`);
2.  its addresses in the plan's network (`[hosts] network = "10.99.0.0/24"`);
3.  the address that its provisioner gives it;
4.  its own addresses, first the one that OpenSSH connects to (`HostName`).  An address that two hosts have is nobody's.

    result = probe(remotes, hosts, ports, network="10.99.0.0/24")
    result.addresses["n1"]        # ("10.99.0.1", "192.168.7.31")
    result.problems               # ("n1 cannot reach n3 at 10.99.0.3 port 3888: no route to host",)

The probe leaves nothing on a host, and takes a few seconds at most, even if packets are dropped.
"""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import json
import os
import secrets
import shlex
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from onethrone.harness import HostError, UnusableHosts, UsageError
from onethrone.harness.common import signals
from onethrone.harness.hosts import reachability_on_host
from onethrone.harness.hosts.provision.interface import Hosts
from onethrone.harness.hosts.ssh.config import read_settings
from onethrone.harness.hosts.ssh.process import RemoteProcess
from onethrone.harness.hosts.ssh.remote import UNREACHABLE, Remote
from onethrone.harness.systems.interface import ServerPort
from onethrone.nemesis.formatting import join_names

LISTEN_S = 30.0
"""Maximum seconds for a host to start the probe and listen."""
EXIT_S = 10.0
"""Maximum seconds for the probe to exit when it is asked to."""
SPARE_S = 20.0
"""Extra seconds for a slow host, beyond the time of all tries."""
CANDIDATES_MAX = 8
"""Maximum number of a host's addresses that are tried."""
ANSWER_SHOWN_BYTES = 200
"""Maximum number of bytes that are shown of an answer that cannot be read."""
SHOWN_MAX = 40
"""Maximum number of problems that are listed."""

ANY = "0.0.0.0"

NAME_ADDRESSES = (
    "In a plan, specify the addresses that the hosts use to reach each other: either [hosts] network = "
    '"10.99.0.0/24", or one address per host, as in addresses = { n1 = "10.99.0.1" }.'
)
OPEN_PORTS = "Open these ports between the hosts (firewall, security group), or choose another network in the plan."
FREE_PORTS = (
    "Stop the process that listens on the port (`ss -lntup` on the host shows it), or configure the system with "
    "other ports."
)

INSTALL_IP = "Install iproute2 on the host (Debian: apt-get install iproute2)."


@dataclass(frozen=True, order=True)
class ReachabilityProblem:
    """Why a host cannot take part: one sentence, which names it and whoever cannot reach it."""

    what: str
    host: str
    remedy: str


@dataclass(frozen=True)
class Reachability:
    """The result of a probe.  Without `problems`, all hosts reach each other and every port is free."""

    addresses: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """By host: the address that its peers use, then those that no other host has."""
    problems: tuple[ReachabilityProblem, ...] = ()

    def refuse(self) -> None:
        """Raises UsageError with every problem, one a line, if there is one."""
        if self.problems:
            raise UnusableHosts(self.shown(), remedy="\n  ".join(self.remedies))

    @property
    def remedies(self) -> list[str]:
        return list(dict.fromkeys(problem.remedy for problem in self.problems if problem.remedy))

    def render(self) -> str:
        """The result as text."""
        if not self.problems:
            where = ", ".join(f"{name} at {addresses[0]}" for name, addresses in self.addresses.items())
            if len(self.addresses) < 2:
                unique = f"{where} is the only usable host" if where else "no host is usable"
                return f"network between the hosts: not checked\n  {unique}"
            return f"network between the hosts: fine ({where})"
        lines = [f"  unusable  {sentence}" for sentence in self.shown()]
        return "\n".join(
            ["network between the hosts: unusable", *lines, *(f"            {remedy}" for remedy in self.remedies)]
        )

    def shown(self) -> list[str]:
        """One sentence for each problem, up to `SHOWN_MAX`."""
        sentences, more = [problem.what for problem in self.problems], len(self.problems) - SHOWN_MAX
        return sentences if more <= 1 else [*sentences[:SHOWN_MAX], f"and {more} more similar problems"]


def probe(
    remotes: Mapping[str, Remote],
    hosts: Hosts,
    ports: Sequence[ServerPort],
    privilege: Mapping[str, str],
    *,
    network: str = "",
    addresses: Mapping[str, str] | None = None,
) -> Reachability:
    """Find the hosts' addresses, and try them.  `network` and `addresses` are the plan's.

    `privilege`: what a command on the host begins with to run as root.
    """
    own: dict[str, tuple[str, ...]] = {}
    problems: list[ReachabilityProblem] = []

    def collect_addresses(name: str) -> None:
        try:
            own[name] = own_addresses(remotes[name])
        except UNREACHABLE as error:
            problems.append(_not_tried(name, error))

    _on_all(collect_addresses, remotes)
    if problems:
        return Reachability({}, tuple(sorted(problems)))
    own = {name: own[name] for name in remotes}  # which answered in any order
    options: dict[str, tuple[str, ...]] = {}
    addresses = {name: str(ipaddress.ip_address(address)) for name, address in (addresses or {}).items()}
    for name in remotes:
        options[name], why = _candidates(name, own, hosts, network, addresses)
        problems += [ReachabilityProblem(why, name, NAME_ADDRESSES)] if why else []
    if problems:
        return Reachability({}, tuple(problems))
    return _choose_addresses(own, _ConnectivityTest(remotes, options, ports, privilege))


def recheck(
    remotes: Mapping[str, Remote],
    addresses: Mapping[str, Sequence[str]],
    ports: Sequence[ServerPort],
    privilege: Mapping[str, str],
) -> Reachability:
    """Test the chosen addresses again.  The servers have to be stopped, so that their ports are free.

    A port that their own closed connections still block is skipped.  That is no problem of the host, and reporting it
    would excuse the servers' failures.
    """
    options = {name: addresses[name][:1] for name in remotes}
    return _choose_addresses(addresses, _ConnectivityTest(remotes, options, ports, privilege, after_servers=True))


# ---- addresses -------------------------------------------------------------------------------------------------------


def own_addresses(remote: Remote) -> tuple[str, ...]:
    """The addresses of the host that another one might reach; those that soon change come last.  Raises HostError."""
    result = remote.run("PATH=$PATH:/usr/sbin:/sbin ip -json address show up", check=False, idempotent=True)
    try:
        entries = [entry for device in json.loads(result.stdout) for entry in device.get("addr_info", ())]
        ranked = [
            (bool(entry.get("temporary") or entry.get("deprecated")), str(ipaddress.ip_address(entry["local"])))
            for entry in entries
            if entry.get("scope") == "global" and not ipaddress.ip_address(entry["local"]).is_loopback
        ]
    except (ValueError, KeyError, TypeError, AttributeError):
        reply = (result.stderr or result.stdout)[:2000].decode(errors="replace").strip()
        what = "`ip -json address show up` did not list the host's addresses"
        raise HostError(remote.name, what, output=reply, remedy=INSTALL_IP) from None
    return tuple(address for _, address in sorted(ranked, key=lambda entry: entry[0]))


def _candidates(
    name: str, own: Mapping[str, Sequence[str]], hosts: Hosts, network: str, planned: Mapping[str, str]
) -> tuple[tuple[str, ...], str]:
    """The host's candidates, or none and the reason."""
    addresses = list(own[name])
    summary = f"it has {join_names(addresses)}" if addresses else "it has no address that another host could reach"
    if name in planned:
        within = [planned[name]]
        if planned[name] not in addresses:
            return (), f"{name} does not have the address {planned[name]} that the plan specifies; {summary}"
    elif network:
        within = [
            candidate
            for candidate in addresses
            if ipaddress.ip_address(candidate) in ipaddress.ip_network(network, strict=False)
        ]
        if not within:
            return (), f"{name} has no address in the network {network}; {summary}"
    elif name in hosts.addresses:
        return (hosts.addresses[name],), ""
    else:
        within = addresses
    unique = [candidate for candidate in within if not _owners(candidate, own, name)]
    if not unique:
        why = [f"{candidate} is also used by {join_names(_owners(candidate, own, name))}" for candidate in within]
        return (), f"{name} has no unique address: {'; '.join(why) or summary}"
    ssh_addresses = _resolved(read_settings(name, hosts.ssh_config)["hostname"][0])
    ordered = sorted(
        unique, key=lambda candidate: (candidate not in ssh_addresses, ":" in candidate, unique.index(candidate))
    )
    return tuple(ordered[:CANDIDATES_MAX]), ""


def _owners(address: str, own: Mapping[str, Sequence[str]], besides: str) -> list[str]:
    return [name for name, addresses in own.items() if name != besides and address in addresses]


def _resolved(hostname: str) -> set[str]:
    try:
        return {str(info[4][0]) for info in socket.getaddrinfo(hostname, None)}
    except OSError:
        return set()  # a name that only the jump host knows


# ---- trying ----------------------------------------------------------------------------------------------------------


class _ConnectivityTest:
    """Listens at every candidate of every host, and connects from every other; keeps the problems of each.

    `problems_by_address`: by host and candidate.  `host_problems`: those that a host has at any address.
    """

    def __init__(
        self,
        remotes: Mapping[str, Remote],
        options: Mapping[str, Sequence[str]],
        ports: Sequence[ServerPort],
        privilege: Mapping[str, str],
        after_servers: bool = False,
    ) -> None:
        self._harmless_codes = {0, reachability_on_host.LINGERING} if after_servers else {0}
        self.problems_by_address: dict[str, dict[str, list[ReachabilityProblem]]] = {
            name: {address: [] for address in options[name]} for name in remotes
        }
        self.host_problems: list[ReachabilityProblem] = []
        self._tokens = {name: secrets.token_hex(8) for name in remotes}
        self._free = {
            name: [_Listener(name, _any_of(options[name]), port) for port in ports if not port.peers]
            for name in remotes
        }
        self._listeners = {
            name: [_Listener(name, address, port) for address in options[name] for port in ports if port.peers]
            for name in remotes
        }
        rounds = -(-len(remotes) * len(ports) // reachability_on_host.AT_ONCE)
        self._reach_s = (
            rounds * reachability_on_host.TRIES * (2 * reachability_on_host.TRY_S + reachability_on_host.PAUSE_S)
            + SPARE_S
        )
        self._slowness = max((remote.slowness for remote in remotes.values()), default=1.0)
        """That of the slowest host, for which all others wait."""
        ranks = max(map(len, options.values()), default=0)
        with contextlib.ExitStack() as stack:
            lifetime_s = LISTEN_S + ranks * self._reach_s + SPARE_S
            self._probes = {
                name: stack.enter_context(
                    contextlib.closing(_Probe(remote, privilege[name], lifetime_s, self._slowness))
                )
                for name, remote in remotes.items()
                if ports
            }
            listening = self._listen()
            for rank in range(ranks):
                self._connect(
                    {name: self._next(listeners, options[name], rank) for name, listeners in listening.items()}
                )
            _on_all(lambda name: self._probes[name].release_ports(), listening)

    def _next(self, listeners: Sequence[_Listener], addresses: Sequence[str], rank: int) -> list[_Listener]:
        """Of these, the listeners at the address of this rank, if all addresses before it have problems."""
        if not all(
            self.problems_by_address[listener.host][address]
            for listener in listeners[:1]
            for address in addresses[:rank]
        ):
            return []
        return [listener for listener in listeners if listener.address in addresses[rank : rank + 1]]

    def _listen(self) -> dict[str, list[_Listener]]:
        """Make all hosts listen.  Returns the listeners of each host that answered."""
        requests = {
            name: {
                "token": self._tokens[name],
                "listen": [listener.to_json() for listener in self._listeners[name]],
                "free": [listener.to_json() for listener in self._free[name]],
            }
            for name in self._probes
        }
        listening = {}
        for name, reply in self._request_all(LISTEN_S, requests).items():
            codes = dict(zip(self._listeners[name], reply["listen"], strict=True))
            listening[name] = [listener for listener, code in codes.items() if not code]
            for listener, code in codes.items():
                if code not in self._harmless_codes:
                    self.problems_by_address[name][listener.address].append(_cannot_listen(listener, code))
            for listener, code in zip(self._free[name], reply["free"], strict=True):
                if code not in self._harmless_codes:
                    self.host_problems.append(_cannot_listen(listener, code))
        return listening

    def _connect(self, listening: Mapping[str, Sequence[_Listener]]) -> None:
        """Connect from each host that answered to the listeners of all others."""
        targets = {
            name: [listener for other in listening if other != name for listener in listening[other]]
            for name in listening
        }
        requests = {
            name: {"reach": [[*listener.to_json(), self._tokens[listener.host]] for listener in listeners]}
            for name, listeners in targets.items()
            if listeners
        }
        host_by_token = {token: name for name, token in self._tokens.items()}
        for name, reply in self._request_all(self._reach_s, requests).items():
            failed: dict[tuple[str, str], dict[str, list[ServerPort]]] = {}
            taken: set[tuple[str, str]] = set()  # where somebody else answered
            for listener, (token, error) in zip(targets[name], reply["reach"], strict=True):
                if token == self._tokens[listener.host]:
                    continue
                if token:
                    taken.add((listener.host, listener.address))
                responder = host_by_token.get(token, "something else")
                why = f"{responder}{' itself' if responder == name else ''} answered" if token else error
                failed.setdefault((listener.host, listener.address), {}).setdefault(why, []).append(listener.port)
            for (host, address), reasons in failed.items():
                details = ", ".join(f"{_describe_ports(ports)}: {why}" for why, ports in reasons.items())
                remedy = NAME_ADDRESSES if (host, address) in taken else OPEN_PORTS
                sentence = f"{name} cannot reach {host} at {address} {details}"
                self.problems_by_address[host][address].append(ReachabilityProblem(sentence, host, remedy))

    def _request_all(self, deadline_s: float, requests: Mapping[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
        """Send each host its request, and return the answers.  A host without an answer gets a problem instead."""
        answers: dict[str, dict[str, Any]] = {}

        def send(name: str) -> None:
            try:
                answers[name] = self._probes[name].request(requests[name], deadline_s * self._slowness)
            except UNREACHABLE as error:
                self.host_problems.append(_not_tried(name, error))

        _on_all(send, requests)
        return {name: answers[name] for name in requests if name in answers}


@dataclass(frozen=True)
class _Listener:
    """A port at an address of a host."""

    host: str
    address: str
    port: ServerPort

    def to_json(self) -> list[Any]:
        return [self.port.protocol, self.address, self.port.number]


def _choose_addresses(own: Mapping[str, Sequence[str]], test: _ConnectivityTest) -> Reachability:
    """For each host the first address without problems; if there is none, the problems of the first."""
    problems = list(test.host_problems)
    addresses = {}
    for name, options in test.problems_by_address.items():
        first = next((candidate for candidate, address_problems in options.items() if not address_problems), None)
        if first is None:
            first = next(iter(options))
            problems += options[first]
        others = [candidate for candidate in own[name] if candidate != first and not _owners(candidate, own, name)]
        addresses[name] = (first, *others)
    return Reachability(addresses, tuple(sorted(problems)))


def _any_of(addresses: Sequence[str]) -> str:
    """Where a server listens on a port that only its own host uses: at any address, unless it shares a loopback."""
    return addresses[0] if ipaddress.ip_address(addresses[0]).is_loopback else ANY


def _not_tried(name: str, error: HostError | UsageError) -> ReachabilityProblem:
    if isinstance(error, UsageError):
        why = error.problem
    else:
        why = f"{error.message} ({error.output.splitlines()[-1]})" if error.output else error.message
    return ReachabilityProblem(f"could not test the network of {name}: {why}", name, error.remedy)


def _cannot_listen(listener: _Listener, code: int) -> ReachabilityProblem:
    where = "" if listener.address == ANY else f" at {listener.address}"
    if code == reachability_on_host.LINGERING:
        problem = (
            f"{_describe_ports([listener.port])} on {listener.host} is still blocked by recently closed connections"
        )
        return ReachabilityProblem(problem, listener.host, "Wait about a minute for the kernel to release them.")
    if code == errno.EADDRINUSE:
        return ReachabilityProblem(
            f"{_describe_ports([listener.port])} on {listener.host} is in use{where}", listener.host, FREE_PORTS
        )
    why = os.strerror(code).lower() if code > 0 else "invalid address"
    return ReachabilityProblem(
        f"{listener.host} cannot listen{where} on {_describe_ports([listener.port])}: {why}",
        listener.host,
        NAME_ADDRESSES,
    )


def _describe_ports(ports: Sequence[ServerPort]) -> str:
    numbers = [f"{port.number}{'' if port.protocol == 'tcp' else f'/{port.protocol}'}" for port in ports]
    return f"{'port' if len(numbers) == 1 else 'ports'} {join_names(numbers)}"


# ---- the program on the host -----------------------------------------------------------------------------------------


class _Probe:
    """`reachability_on_host` on one host."""

    def __init__(self, remote: Remote, privilege: str, lifetime_s: float, slowness: float) -> None:
        self._remote = remote
        source = Path(reachability_on_host.__file__).read_text(encoding="utf-8")
        argv = [
            "env",
            f"ONETHRONE_SLOWNESS={slowness:g}",
            "python3",
            "-u",
            "-c",
            source,
            f"{lifetime_s * slowness:.0f}",
        ]
        self._command = privilege + shlex.join(argv)
        self._process: RemoteProcess | None = None

    def request(self, request: dict[str, Any], deadline_s: float) -> dict[str, Any]:
        """Send a request, and return the answer.  Raises HostError."""
        if self._process is None:
            self._process = self._remote.spawn(self._command, deadline_s=deadline_s / 2)
        self._process.send_line(json.dumps(request).encode())
        line = self._process.read_line(deadline_s)
        if line is None:
            raise HostError(self._remote.name, "the network probe exited early", output=self._process.stderr)
        try:
            reply: dict[str, Any] = json.loads(line)
        except ValueError:
            shown = line[:ANSWER_SHOWN_BYTES].decode(errors="replace")
            raise HostError(self._remote.name, "cannot parse the network probe's reply", output=shown) from None
        return reply

    def release_ports(self) -> None:
        """End the program, and wait until it has exited.  Otherwise a server could start while it still listens."""
        if self._process is not None:
            with contextlib.suppress(HostError):  # the next command on an unreachable host reports that
                self._process.send_line(b'{"exit": true}')
                self._process.wait(EXIT_S * self._remote.slowness)

    def close(self) -> None:
        if self._process is not None:
            self._process.close()


def _on_all(do: Callable[[str], None], names: Collection[str]) -> None:
    """Call `do` for all of these hosts at once."""
    signals.thread_map(do, names, max(1, len(names)))
