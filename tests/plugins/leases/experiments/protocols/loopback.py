"""Runs a real lock service on loopback, with its lookup and a minimal proxy that uses its protocol."""

from __future__ import annotations

import asyncio
import contextlib
import platform
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Coroutine, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.leases.experiments.protocols.catalog import PROTOCOLS
from onethrone.plugins.leases.experiments.protocols.interface import StoreRequest
from onethrone.plugins.leases.injector.lookups.catalog import LOOKUPS
from onethrone.plugins.leases.injector.lookups.interface import Owner, Streams
from tests.support import addresses

DEADLINE_S = 60.0
Result = TypeVar("Result")


@dataclass
class StoreServer:
    """Where a server of the lock service `store` listens, and the variables that a candidate would get."""

    store: str
    port: int
    environment: dict[str, str] = field(default_factory=dict)
    address: str = field(default_factory=lambda: f"{addresses.network()}.1")

    async def connect(self) -> Streams:
        return await asyncio.open_connection(self.address, self.port)

    @contextlib.contextmanager
    def running(self, argv: Sequence[object], folder: Path) -> Iterator[StoreServer]:
        """Starts the server, and waits until its lookup works. The server dies with the test process."""
        log = folder / f"{self.store}.log"
        with log.open("wb") as output:
            command = ["setpriv", "--pdeathsig", "KILL", *map(str, argv)]
            process = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)
        try:
            deadline = time.monotonic() + DEADLINE_S
            while not asyncio.run(self._answers()):
                assert process.poll() is None, log.read_text()[-3000:]
                assert time.monotonic() < deadline, log.read_text()[-3000:]
                time.sleep(0.02)
            yield self
        finally:
            process.kill()
            process.wait()

    async def _answers(self) -> bool:
        with contextlib.closing(LOOKUPS[self.store](self.connect, self.environment)) as lookup:
            try:
                await asyncio.wait_for(lookup.owners(), 1)  # a ZooKeeper that is still starting may never answer
            except (OSError, EOFError):
                return False
        return True


class ProxiedStore:
    """A lookup of a server, and a proxy without TLS in front of it. Both run in a thread, so tests can block.

    Attributes:
        requests: The named requests that the proxy has seen.
        fail_next: The name of a request that gets its error, once.
    """

    def __init__(self, server: StoreServer, namespace: str = "", **environment: str) -> None:
        self.server = server
        self.lookup = LOOKUPS[server.store](server.connect, server.environment | environment)
        self.protocol = PROTOCOLS[server.store](namespace)
        self.requests: list[StoreRequest] = []
        self.fail_next: str | None = None
        self.connection_count = 0
        self._listener = socket.create_server((server.address, 0))
        self.endpoint = self._listener.getsockname()
        self._loop = asyncio.new_event_loop()
        self._stop = asyncio.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> ProxiedStore:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join(DEADLINE_S)

    def wait_for(self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(DEADLINE_S)

    def owners(self) -> dict[str, Owner]:
        return self.wait_for(self.lookup.owners())

    def names(self) -> dict[str, str]:
        """Returns the name of each lock's owner."""
        return {key: owner.name for key, owner in self.owners().items()}

    def close_lookup(self) -> None:
        self._loop.call_soon_threadsafe(self.lookup.close)

    def request_names(self) -> list[str | None]:
        """Returns the names of the requests so far that are not routine."""
        return [request.name for request in self.requests if not request.is_routine]

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._listen())

    async def _listen(self) -> None:
        with contextlib.closing(await asyncio.start_server(self._serve, sock=self._listener)):
            await self._stop.wait()
        self.lookup.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connection_count += 1
        from_store, to_store = await self.server.connect()
        if self.protocol.uses_tls:
            await to_store.start_tls(ssl._create_unverified_context())
        replies = asyncio.create_task(_copy(from_store, writer))
        with contextlib.closing(to_store), contextlib.suppress(OSError):
            async for request in self.protocol.requests(reader):
                if request.name:
                    self.requests.append(request)
                if request.error and request.name == self.fail_next:
                    self.fail_next = None
                    to_store.write(request.error.to_store)
                    writer.write(request.error.to_candidate)
                else:
                    to_store.write(request.data)
        await replies


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)


@contextlib.contextmanager
def conda_programs(package: str, version: str) -> Iterator[Path]:
    """Yields the folder with the programs of a package from conda-forge, in the program cache."""
    from onethrone.plugins.conda import conda

    here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
    with conda.fetched(package, version, here) as tree:
        yield tree.path / "bin"


def running_etcd(folder: Path) -> contextlib.AbstractContextManager[StoreServer]:
    """Runs a single etcd with a short election timeout, so that it leads at once."""
    server = StoreServer("etcd", 22379)
    clients, peers = f"http://{server.address}:22379", f"http://{server.address}:22380"
    argv = ["etcd", f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"]
    argv += [f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"]
    argv += [f"--initial-cluster=default={peers}", "--heartbeat-interval=10", "--election-timeout=100"]
    return server.running([*argv, "--max-txn-ops=2000"], folder)
