"""Makes the replies of a lock service in a lab wait for its `LockWatch`, without changing what a fault does.

The proxy runs on the lock service's host, so every network fault lies between it and the candidates. The kernel hands
it the connections to the service's own port (TPROXY), so candidates and firewall rules see no other port. While the
service refuses connections, so does the proxy.

The firewall rules belong to an `nft` process that reads our pipe, so they end with the injector, however that ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import socket
import subprocess
from typing import Callable

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network.net import nft_path
from onethrone.plugins.leases.injector import pipes
from onethrone.plugins.leases.injector.lock_watch import LockWatch

PORT = 61999
"""Where the proxy listens. Linux gives no connection a local port above 60999."""
TABLE = "onethrone_locks"
NFT_S = 5.0
"""Maximum seconds for nft to add or remove the rules."""
_IP_TRANSPARENT = 19  # Python 3.9 lacks the name
_MARK = 0x7E1F0001

# The second chain comes after those of faults, so that a dropped packet is not answered.
_RULES = (
    "add table ip {table} {{ flags owner; }}",
    "add chain ip {table} divert {{ type filter hook prerouting priority -150; }}",
    "add rule ip {table} divert {connects} tproxy to :{proxy} meta mark set {mark}",
    "add chain ip {table} refuse {{ type filter hook input priority 1000; }}",
    "add rule ip {table} refuse {connects} meta mark != {mark} reject with tcp reset",
)
_CONNECTS = 'iifname != "lo" tcp dport {port} tcp flags & (syn | ack) == syn'


class LabProxy:
    """Passes the connections to one port on, byte for byte.

    Args:
        port: The lock service's port.
        watch: What each reply has to wait for.
        host_at: Returns the name of the candidate with an IP address, or "" for any other client.
    """

    def __init__(self, port: int, watch: LockWatch, host_at: Callable[[str], str]) -> None:
        self._port, self._watch, self._host_at = port, watch, host_at
        self._nft: subprocess.Popen[bytes] | None = None
        self._server: asyncio.AbstractServer | None = None
        self._connections: set[asyncio.Task[None]] = set()
        """The event loop alone does not keep a task alive."""

    async def start(self) -> bool:
        """Starts to take the new connections. Returns False if this kernel cannot divert them."""
        connects = _CONNECTS.format(port=self._port)
        rules = "; ".join(_RULES).format(table=TABLE, connects=connects, proxy=PORT, mark=_MARK)
        try:
            nft = nft_path()
            subprocess.run([nft, "--check", rules], check=True, capture_output=True, timeout=NFT_S)
            await self._listen()
        except (OSError, Refused, subprocess.SubprocessError):
            return False
        self._nft = subprocess.Popen([nft, "-i"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0)
        assert self._nft.stdin is not None
        self._nft.stdin.write(rules.encode() + b"\n")
        for _ in range(round(NFT_S / 0.01)):
            if subprocess.run([nft, "list", "table", "ip", TABLE], check=False, capture_output=True).returncode == 0:
                return True
            await asyncio.sleep(0.01)
        self.stop()
        return False

    def stop(self) -> None:
        """Lets new connections reach the lock service directly. The open ones go on."""
        if self._nft is not None:
            self._nft.kill()
            self._nft.communicate()
            self._nft = None
        self._stop_listening()

    async def connect(self, address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connects to the lock service, and makes the proxy accept or refuse connections as it did. Raises OSError."""
        try:
            streams = await asyncio.open_connection(address, self._port)
        except ConnectionRefusedError:
            self._stop_listening()
            raise
        if self._nft is not None and self._server is None:
            await self._listen()
        return streams

    async def _listen(self) -> None:
        listener = socket.socket()
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.setsockopt(socket.SOL_IP, _IP_TRANSPARENT, 1)
            listener.bind(("", PORT))
        except OSError:
            listener.close()
            raise
        self._server = await asyncio.start_server(self._on_connection, sock=listener)

    def _stop_listening(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None

    def _on_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.ensure_future(self._serve(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    async def _serve(self, from_candidate: asyncio.StreamReader, to_candidate: asyncio.StreamWriter) -> None:
        """Passes one connection on to the address that the candidate asked for."""
        peer = to_candidate.get_extra_info("peername")  # None if the connection has been reset already
        try:
            from_store, to_store = await self.connect(to_candidate.get_extra_info("sockname")[0])
        except OSError:
            pipes.reset(to_candidate)
            return
        before_reply = functools.partial(self._watch.before_reply, self._host_at(peer[0]) if peer else "")
        replies = asyncio.ensure_future(pipes.pass_replies(from_store, to_candidate, before_reply))
        with contextlib.closing(to_candidate):
            await pipes.pass_requests(pipes.copy_bytes(from_candidate, to_store), to_store, replies)
