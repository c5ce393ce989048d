"""Moves hosts to new IP addresses (the fault `new-address`) without weakening any other active fault.

A move has three steps. Each is verified on all of its hosts before the next one begins:

1.  The moving hosts kill their servers, and isolate themselves.
2.  If DNS is meant to lag behind, every resolver is pinned to the hosts' current addresses.
3.  Every host gets the new *address book*, which lists the current addresses. It rebuilds its firewall, and updates its
    DNS records. A moving host takes its new address.

The rules:

1.  Only one move at a time goes through these steps.
2.  A host stays isolated until every host has confirmed the new book, so no packet meets outdated firewall rules.
3.  When the fault ends, the servers start and the hosts keep their new addresses. They return to their original
   (*home*)
    addresses when their injectors exit.
4.  A host does not move if another server knows it by address, from a config file or a membership command.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from onethrone.harness.hosts.injector_client import InjectorAnswer
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.systems.interface import ServerSpec
from onethrone.nemesis.fault_types.interface import Request
from onethrone.nemesis.fault_types.new_address import MOVE, SWAP
from onethrone.nemesis.injector.network.addresses import address_pattern


class Moves:
    """Applies the requests of `new-address` faults. Thread-safe."""

    def __init__(
        self, cluster: ConnectedHosts, injectors: Injectors, servers: Mapping[str, ServerSpec], folder: str
    ) -> None:
        """`folder` is the run's folder on the hosts."""
        self._book = cluster.book
        self._homes = {host: addresses[0] for host, addresses in cluster.addresses.items()}
        self._injectors = injectors
        self._servers = servers
        self._folder = folder
        self._lock = threading.Lock()
        self._faults: set[str] = set()
        self._outdated: set[str] = set()
        """The hosts that have not confirmed the current address book."""
        self._pattern = re.compile(address_pattern(self._homes.values()))
        self._in_commands: dict[str, set[str]] = {host: set() for host in self._homes}
        """For each host, the original addresses in the commands that were passed to `with_current_addresses`."""

    def with_current_addresses(self, host: str, argv: Sequence[str]) -> list[str]:
        """Returns `argv`, a command to run on `host`, with each host's original address replaced by its current one."""
        self._in_commands[host].update(self._pattern.findall(" ".join(argv)))
        current = {self._homes[name]: address for name, address in self._book.current(self._homes).items()}
        return [self._pattern.sub(lambda match: current[match[0]], word) for word in argv]

    def handles(self, requests: Mapping[str, Request]) -> bool:
        """Returns True if these requests start or end an address move."""
        return any(request["do"] == MOVE or request.get("fault") in self._faults for request in requests.values())

    def send_all(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        """Starts or ends an address move, and returns the answers by host, like `Injectors.send_all`."""
        with self._lock:
            if any(request["do"] == MOVE for request in requests.values()):
                return self._start(requests, deadline_s)
            if error := _errors(self._publish(deadline_s)):
                return {host: InjectorAnswer(False, error=error, unknown=True, host=host) for host in requests}
        return self._injectors.send_all(requests, deadline_s)

    def _start(self, requests: Mapping[str, Request], deadline_s: float) -> dict[str, InjectorAnswer]:
        """Performs a move: isolates the moving hosts, pins DNS if requested, and publishes the new addresses."""
        moving = {host: request for host, request in requests.items() if request["do"] == MOVE}
        request, before = next(iter(moving.values())), self._book.current(self._homes)
        if error := self._obstacle(moving):
            return {host: InjectorAnswer(False, error=error, host=host) for host in requests}
        self._faults.add(request["fault"])
        answers = self._injectors.send_all(moving, deadline_s)
        if request["stale"] and not _errors(answers):
            stale = {host: own.get("stale", own) for host, own in requests.items()}
            answers = _combined(answers, self._injectors.send_all(stale, deadline_s))
        if _errors(answers):
            return answers
        assign_addresses = self._book.rotate if request["address"] == SWAP else self._book.fresh
        new = assign_addresses(list(moving), self._homes)
        self._outdated.update(self._homes)
        confirmed = self._publish(deadline_s)
        if error := _errors(confirmed):
            return {host: InjectorAnswer(False, error=error, unknown=True, host=host) for host in requests}
        for host, answer in answers.items():
            answer.verified.pop("owners", None)  # those from before the move
            if host in new:
                answer.verified.update({"from": before[host], "to": confirmed[host].verified["address"]})
        return answers

    def _obstacle(self, moving: Iterable[str]) -> str | None:
        """Returns why these hosts cannot change their addresses now, or None if they can."""
        if offline := [host for host, injector in self._injectors.items() if injector.offline or injector.lost]:
            return (
                f"{offline[0]} is frozen or unreachable, so its network rules could not be updated with the new address"
            )
        named = self._named()
        for host in moving:
            if users := [other for other in self._homes if other != host and self._homes[host] in named[other]]:
                return f"the command or config files of {users[0]} refer to {host} by address instead of by name"
            if re.search(address_pattern([self._homes[host]]), self._servers[host].identity):
                return f"the server ID of {host} contains its address"
        return None

    def _named(self) -> dict[str, set[str]]:
        """Returns, for each host, the original addresses that appear in its server's commands, environment or files."""
        named = {}
        for host, server in self._servers.items():
            files = [content.decode("latin-1") for content in server.read_files().values() if b"\0" not in content]
            text = " ".join([*server.argv, *server.command.env.values(), *files])
            named[host] = self._in_commands[host].union(self._pattern.findall(text))
        return named

    def _publish(self, deadline_s: float) -> dict[str, InjectorAnswer]:
        """Sends the address book to the hosts that have not confirmed it, and returns their answers."""
        current = self._book.current(self._homes)
        book = {self._homes[host]: current[host] for host in self._book.moved}
        requests = {
            host: Request(do="addresses", book=book, addresses=current, home=self._homes[host], files=self._files(host))
            for host in sorted(self._outdated)
        }
        answers = self._injectors.send_all(requests, deadline_s)
        self._outdated = {host for host, answer in answers.items() if not answer.ok}
        return answers

    def _files(self, host: str) -> list[str]:
        """Returns the paths on the host of its server's configured and generated files."""
        server = self._servers[host]
        return [f"{self._folder}/{path}" for path in (*server.files, *server.generated_files)]


def _errors(answers: Mapping[str, InjectorAnswer]) -> str | None:
    """Returns one message with the errors of all failed answers, or None if every answer is ok."""
    return "; ".join(f"{host}: {answer.error}" for host, answer in answers.items() if not answer.ok) or None


def _combined(first: Mapping[str, InjectorAnswer], second: Mapping[str, InjectorAnswer]) -> dict[str, InjectorAnswer]:
    """Merges the answers to two steps. A host that failed only the second gets `unknown`, so that it is undone."""
    answers = dict(second)
    for host, answer in first.items():
        verified = answer.verified | second[host].verified
        answers[host] = replace(answer, verified=verified) if second[host].ok else replace(second[host], unknown=True)
    return answers
