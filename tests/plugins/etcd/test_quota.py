"""What etcd's client concludes from a refused write."""

from __future__ import annotations

import json
import socket

import pytest

from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.plugins.etcd.client import EtcdRegisters


@pytest.mark.parametrize(
    ("message", "error"), [("mvcc: database space exceeded", OutcomeUnknown), ("too many requests", OperationFailed)]
)
def test_etcd_may_apply_the_write_that_exceeds_its_quota(message: str, error: type[Exception]) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        body = json.dumps({"code": 8, "message": f"etcdserver: {message}"})
        theirs.sendall(f"HTTP/1.1 429 Too Many Requests\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        with pytest.raises(error, match=message):
            EtcdRegisters(ours, 60).write(7)
