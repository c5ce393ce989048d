"""The interface for servers that do not run directly on their host, but inside something such as a container."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Protocol

if TYPE_CHECKING:
    from onethrone.harness.systems.packages.program import Program
    from onethrone.harness.systems.packages.program_cache import ProgramTree


@dataclass(frozen=True, kw_only=True)
class HealthCheck:
    """A command that exits with 0 once a server or service is healthy.

    Attributes:
        test: The program and its arguments.  An empty list disables the image's own health check.
        interval_s: Seconds between two checks.
        timeout_s: Maximum seconds for one check.
        retries: The number of failures in a row after which it is unhealthy.
        start_period_s: Seconds after the start in which a failure does not count.
    """

    test: Sequence[str]
    interval_s: float = 30.0
    timeout_s: float = 30.0
    retries: int = 3
    start_period_s: float = 0.0


@dataclass(frozen=True, kw_only=True)
class SandboxTraits:
    """What the harness needs to know about one sandbox.

    Attributes:
        title: What a dry run says that it runs, such as "the image redis:7".
        dns_names: More DNS names for its host.
        addresses: The static IP addresses that `prepare_hosts` gives to its host in a lab.
        networks: The networks that it is on, each with its static address there, or with "".
        configuration: Its command line and the values of its environment, which may mention other services.
        lab_needs: Phrases for what it needs that only a lab which is created for the run can provide.
        why_no_data_faults: Why disk and data faults might miss the server's data, if they might.
    """

    title: str
    dns_names: Sequence[str] = ()
    addresses: Sequence[str] = ()
    networks: Mapping[str, str]
    configuration: Sequence[str] = ()
    lab_needs: Sequence[str] = ()
    why_no_data_faults: str | None = None


class _Finished(Protocol):
    @property
    def stdout(self) -> bytes: ...


class HostShell(Protocol):
    """A connection to a host, such as `harness.hosts.ssh.remote.Remote`."""

    def run(self, command: str | Sequence[str], /, *, input: bytes = ..., idempotent: bool = ...) -> _Finished:
        """Runs a script or a program, and may repeat it if it is `idempotent`. Raises HostError if it fails."""


class Sandbox(ABC):
    """Gives a server its own files, user and environment. It shares the host's network, so network faults just work.

    Attributes:
        plugin: The plug-in whose `host_code` the injector needs for it.
        noun: What messages call it.
        start_error: The text in the server's log with which the launcher says that it cannot run the command.
    """

    plugin: ClassVar[str]
    noun: ClassVar[str]
    start_error: ClassVar[str]

    @property
    @abstractmethod
    def traits(self) -> SandboxTraits:
        """Its description."""

    @abstractmethod
    def launcher(self, directory: str) -> Sequence[str]:
        """Returns the command that starts it from the run's folder on the host. `Command.argv` is appended."""

    @abstractmethod
    def programs(self) -> Sequence[Program]:
        """Returns what has to be fetched for its content."""

    @abstractmethod
    def runtime(self) -> Program:
        """Returns the program that the launcher needs on the host."""

    @abstractmethod
    def files(self, environment: Mapping[str, str]) -> Mapping[str, Callable[[], bytes]]:
        """Returns more `ServerSpec.files`. They must pass `environment` to the server, as nothing else does."""

    @abstractmethod
    def health_check(self, directory: str, trees: Mapping[Program, ProgramTree]) -> HealthCheck | None:
        """Returns its health check as a command for the host, if it has one. `trees` are the fetched programs."""

    @abstractmethod
    def with_places(self, places: Mapping[str, Any], directory: str) -> dict[str, Any]:
        """Returns the paths in the injector's definition of the server, with those of the sandbox added."""

    @classmethod
    @abstractmethod
    def check_hosts(cls, run_on_each: Callable[[str], Mapping[str, str]]) -> None:
        """Raises UsageError if a host cannot run such a sandbox.

        `run_on_each` runs a shell script as root, with a folder of ours as `$1`, and returns its output by host.
        """

    @classmethod
    @abstractmethod
    def prepare_hosts(
        cls, remotes: Mapping[str, HostShell], sandboxes: Mapping[str, Sandbox], *, is_lab: bool
    ) -> Sequence[str]:
        """Sets up the network of all hosts for the run's sandboxes of this class, and returns warnings for the user."""


def classes_of(sandboxes: Mapping[str, Sandbox]) -> list[type[Sandbox]]:
    """Returns each class of these sandboxes once."""
    return list(dict.fromkeys(type(sandbox) for sandbox in sandboxes.values()))
