"""Asks the Kubernetes API server for its Leases."""

from __future__ import annotations

import asyncio
import hashlib
import json
import ssl
import time
from collections.abc import Container, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from onethrone.plugins.leases.injector.lookups.etcd import encode_http_request, read_http_reply
from onethrone.plugins.leases.injector.lookups.interface import KEYS_MAX, Connect, Lookup, Owner, TooManyKeys

ALL_LEASES_MAX = 500
"""Maximum number of Leases, with or without a holder."""
_API = "/apis/coordination.k8s.io/v1"
# Each API server has a Lease for its identity. The label changed in Kubernetes 1.26.
_NOT_OF_API_SERVERS = "!apiserver.kubernetes.io/identity,k8s.io/component!=kube-apiserver"


class ApiServerConnection:
    """An HTTPS connection to an API server, which opens at the first request. The arguments are those of `Lookup`."""

    def __init__(self, connect: Connect, environment: Mapping[str, str]) -> None:
        self._connect = connect
        self._token = environment.get("KUBERNETES_TOKEN", "")
        self._tcp_writer: asyncio.StreamWriter | None = None
        self._tls: tuple[asyncio.StreamReader, asyncio.Transport] | None = None

    async def request(self, method: str, path: str, document: object = None, tolerate: Container[int] = ()) -> bytes:
        """Returns the body of the reply. Raises EOFError, or OSError also for an error status outside `tolerate`."""
        if self._tls is None:
            self._tls = await self._start_tls()
        reader, transport = self._tls
        if transport.is_closing():
            raise EOFError("the API server closed the connection")
        transport.write(encode_http_request(method, path, document, self._token))
        status, body = await read_http_reply(reader)
        if status >= 300 and status not in tolerate:
            text = body[:300].decode(errors="replace")
            raise OSError(f"the API server answered {method} {path} with status {status}: {text}")
        return body

    def close(self) -> None:
        """Closes the connection, if there is one."""
        if self._tcp_writer is not None:
            # An orderly end of TLS would wait for the server, which may be unreachable.
            self._tcp_writer.transport.abort()
        self._tcp_writer = None
        self._tls = None

    async def _start_tls(self) -> tuple[asyncio.StreamReader, asyncio.Transport]:
        # The server makes up a self-signed certificate at each start.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        _, self._tcp_writer = await self._connect()
        # Python 3.9 has no `StreamWriter.start_tls`.
        reader = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(reader)
        transport = await asyncio.get_running_loop().start_tls(self._tcp_writer.transport, protocol, context)
        if transport is None:
            raise EOFError("the API server closed the connection")
        protocol.connection_made(transport)
        return reader, transport


class KubernetesLookup(Lookup):
    """Lists the Leases that have a holder, as "namespace/name". An owner is the hash of the holder's identity.

    The server never expires a Lease, and its `renewTime` comes from the holder's clock, which faults skew. So this
    lookup does what a rival does: it counts the Lease's duration from the moment when it first saw the current version.
    """

    def __init__(self, connect: Connect, environment: Mapping[str, str]) -> None:
        super().__init__(connect, environment)
        self._connection = ApiServerConnection(connect, environment)
        self._first_seen_at: dict[tuple[str, str], float] = {}  # by key and resource version
        query: dict[str, object] = {"limit": ALL_LEASES_MAX, "labelSelector": _NOT_OF_API_SERVERS}
        if namespace := environment.get("KUBERNETES_NAMESPACE"):
            self._path = f"{_API}/namespaces/{quote(namespace)}/leases?{urlencode(query)}"
        else:
            self._path = f"{_API}/leases?{urlencode(query)}"

    async def owners(self) -> dict[str, Owner]:
        asked_at = time.monotonic()
        body = await self._connection.request("GET", self._path)
        try:
            return self._owners(json.loads(body), asked_at, time.monotonic())
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise OSError(f"cannot read the reply of the API server: {error!r}") from error

    def close(self) -> None:
        self._connection.close()

    def _owners(self, reply: dict[str, Any], asked_at: float, answered_at: float) -> dict[str, Owner]:
        """Returns the owners in a LeaseList, which the server read at some moment between the two times."""
        if reply["metadata"].get("continue"):
            raise TooManyKeys(f"Kubernetes has more than {ALL_LEASES_MAX} Leases")
        owners = {}
        first_seen_at = {}
        for lease in reply["items"] or []:
            metadata, spec = lease["metadata"], lease.get("spec", {})
            if not spec.get("holderIdentity"):
                continue
            key = f"{metadata['namespace']}/{metadata['name']}"
            version = (key, metadata["resourceVersion"])
            first_seen_at[version] = self._first_seen_at.get(version, answered_at)
            name = hashlib.sha256(spec["holderIdentity"].encode()).hexdigest()[:12]
            if "leaseDurationSeconds" not in spec:
                owners[key] = Owner(name)
                continue
            expires_at = first_seen_at[version] + spec["leaseDurationSeconds"]
            if expires_at > asked_at:
                owners[key] = Owner(name, max(0.0, expires_at - answered_at))
        self._first_seen_at = first_seen_at
        if len(owners) > KEYS_MAX:
            raise TooManyKeys(f"Kubernetes has more than {KEYS_MAX} Leases with a holder")
        return owners
