"""A system that a TOML file describes, as the harness sees it: `onethrone run --system ./thing.toml`."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

from onethrone.checker.catalog import MEASURED_ONLY, PROMISE_NAMES
from onethrone.harness import UsageError
from onethrone.harness.systems.attached import ConfiguredServers, RunningServer
from onethrone.harness.systems.base import Command, Ensemble, Profile, PromiseClaim, ServerPort, System
from onethrone.harness.systems.toml_system import commands_on_host
from onethrone.harness.systems.toml_system.clients import CommandClients
from onethrone.harness.systems.toml_system.log import LOG, PatternLogParser
from onethrone.harness.systems.toml_system.patterns import Pattern, quoted, wrong
from onethrone.harness.systems.toml_system.schema import WITHIN, SystemFile, read

PROGRAM, COMMANDS = "commands_on_host.py", "commands.json"
UNCLAIMED_ROUNDS = 3
"""The bound of a promise that is not claimed, in times that it takes to notice a lost leader: the end of a run lasts as
long."""

_PLACEHOLDER = re.compile(r"\{(host|sid|address|id|first|peers|others)\}")


class NoSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A described system has none: its file says it all."""


class AlreadyRunning(NoSettings, frozen=True):
    """The settings of servers that a run attaches to.  They take part from the beginning, and outlive our program."""


def load_class(path: Path) -> type[System]:
    """The plug-in that a file describes.  Raises UsageError."""
    description = read(path)

    class FromFile(TomlSystem):
        def __init__(self, settings: NoSettings, ensemble: Ensemble) -> None:
            super().__init__(description, ensemble, attached=isinstance(settings, AlreadyRunning))

        @classmethod
        def read_configuration(cls, servers: Mapping[str, RunningServer]) -> ConfiguredServers:
            """See `harness.systems.attached.SupportsAttach`: the file says it all, and each host is as it is."""
            for host, server in servers.items():
                if missing := sorted({*description.ports} - server.listens):
                    raise UsageError(
                        f"{host}: {server.label} is process {server.pid} ({server.argv[0]}), which does not listen on "
                        f"port {missing[0]}",
                        where="[attach]",
                        remedy=f"Name what runs the server, or correct `ports` in {path}.",
                    )
            return ConfiguredServers(AlreadyRunning(), {host: sid for sid, host in enumerate(servers, 1)}, {})

    return FromFile


class TomlSystem:
    """See `harness.systems.base.System`, and `Life` there."""

    Settings = NoSettings

    def __init__(self, description: SystemFile, ensemble: Ensemble, *, attached: bool = False) -> None:
        self._attached = attached
        self._said = description
        self._nodes = ensemble.nodes

    @property
    def asks(self) -> bool:
        """Whether answers to a command say what a server is, and not its log."""
        return bool(self._said.ask.command)

    def profile(self) -> Profile:
        said = self._said
        ports = [ServerPort(port) for port in said.ports]
        if said.clients is not None:
            ports.append(ServerPort(said.clients.port, peers=False))
        return Profile(
            said.name,
            tuple(self._claim(promise) for promise in PROMISE_NAMES if promise not in MEASURED_ONLY),
            detect_s=said.detect_s,
            epoch_word=said.epoch_word,
            ports=tuple(ports),
            boot_bound_s=said.boot_s,
            reports_from=f"{'the command under [ask] and ' if self.asks else ''}the patterns under [says]",
        )

    def _claim(self, promise: str) -> PromiseClaim:
        said, bound_s = self._said, UNCLAIMED_ROUNDS * self._said.detect_s
        if promise not in said.claims:
            return PromiseClaim(promise, "reported", bound_s, why=f"{said.name} does not claim it")
        if promise not in WITHIN:
            return PromiseClaim(promise)
        bound_s, formula = said.bound_s(promise) or bound_s, "as its file claims"
        if self.asks:
            bound_s, formula = bound_s + said.ask.every_s, f"{formula}, and the time between two questions"
        return PromiseClaim(promise, "within", bound_s, formula)

    def identity(self, host: str) -> str:
        place = self._nodes[host]
        return _fill(self._said.id, {"host": host, "sid": str(place.sid), "address": place.address})

    def log_parser(self, host: str) -> PatternLogParser:
        says, values = self._said.says, self._values(host)
        patterns = {
            key: [_pattern(key, _fill(text, values, quoted)) for text in getattr(says, key)]
            for key in says.__struct_fields__
        }
        return PatternLogParser(
            self.identity(host), patterns, asks=self.asks, has_ready=bool(self._said.ready), started=self._attached
        )

    def clients(self) -> CommandClients | None:
        clients = self._said.clients
        return None if clients is None else CommandClients(clients.port, clients.not_written)

    def poller(self) -> TomlSystem | None:
        """See `harness.systems.attached.SupportsPolling`."""
        if not (self.asks or self._said.ready):
            return None
        only_asks = msgspec.structs.replace(self._said, start="exec sleep infinity", files={}, clients=None)
        return TomlSystem(only_asks, Ensemble(self._nodes), attached=True)

    def unsupported_faults(self, host: str) -> Mapping[str, str]:
        return {"clock": "the clock of commands cannot be bent, since they may run as any user"}

    def lifecycle(self) -> TomlSystem:
        return self

    def logs(self, host: str) -> tuple[str, ...]:
        return (LOG,)

    def files(self, host: str) -> dict[str, bytes]:
        said, values = self._said, self._values(host)
        address = values["address"] if values["address"].startswith("127.") else "127.0.0.1"
        commands = {
            "user": said.user,
            "attached": self._attached,
            "start": _fill(said.start, values),
            "ready": _fill(said.ready, values),
            "ask": _fill(said.ask.command, values),
            "every_s": said.ask.every_s,
            "files": {name: _fill(text, values) for name, text in said.files.items()},
            "clients": said.clients
            and {
                "address": address,
                "port": said.clients.port,
                **{what: _fill(getattr(said.clients, what), values) for what in ("write", "read", "read_all")},
            },
        }
        return {PROGRAM: Path(commands_on_host.__file__).read_bytes(), COMMANDS: json.dumps(commands).encode()}

    def command(self, host: str) -> Command:
        directory = self._nodes[host].directory
        return Command(
            ("python3", f"{directory}/{PROGRAM}", f"{directory}/{COMMANDS}"), directory, f"{directory}/{LOG}"
        )

    def _values(self, host: str) -> dict[str, str]:
        """What the placeholders stand for on this host."""
        listed = {
            name: _fill(
                self._said.peers.each,
                {"host": name, "sid": str(place.sid), "address": place.address, "id": self.identity(name)},
            )
            for name, place in self._nodes.items()
        }
        between = self._said.peers.between
        return {
            "host": host,
            "sid": str(self._nodes[host].sid),
            "address": self._nodes[host].address,
            "id": self.identity(host),
            "first": next(iter(self._nodes.values())).address,
            "peers": between.join(listed.values()),
            "others": between.join(peer for name, peer in listed.items() if name != host),
        }


def _pattern(key: str, filled: str) -> Pattern:
    """Raises UsageError: the values of placeholders can spoil a pattern that was right without them."""
    if filled.strip() and (why := next(wrong(key, filled), "")):
        raise UsageError(f"with its placeholders filled in, it {why}", where=f"[says] {key}")
    return Pattern(filled)


def _fill(text: str, values: Mapping[str, str], written: Callable[[str], str] = str) -> str:
    """The text with the placeholders that have a value."""
    return _PLACEHOLDER.sub(lambda found: written(values[found[1]]) if found[1] in values else found[0], text)
