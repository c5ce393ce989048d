"""Which port of a Compose file's other services the application's client of Patroni writes through."""

from __future__ import annotations

import runpy
import sys
from types import SimpleNamespace

import pytest

from onethrone.plugins.system_files import catalog


@pytest.mark.parametrize(
    ("servers", "expected"),
    [
        ({"": "1:5432", "lb:5000": "2:5432", "lb:5001": "1:5432"}, "lb:5001"),
        ({"": "1:5432", "lb:80": "", "lb:5432": "1:5432", "lb:5433": "2:5432"}, "lb:5432"),
        ({"": "1:5001", "lb:5001": "1:5001", "lb:5002": "2:5002"}, ""),
        ({"": "1:5001", "lb:5001": "1:5001", "lb:5002": "2:5002", "lb:6000": "1:5001"}, "lb:6000"),
        ({"": "1:5432", "pool1:6432": "1:5432", "pool2:6432": "2:5432", "lb:5000": "1:5432"}, "lb:5000"),
        ({"": "1:5432", "lb1:5000": "1:5432", "lb2:5000": "1:5432"}, "lb1:5000"),
        ({"": "1:5432", "lb:5001": "1:5432", "lb:5002": "2:5432", "lb:6000": "1:5432"}, "lb:5001,6000"),
    ],
    ids=[
        "another primary",
        "the server's port",
        "a port for each server",
        "those and one for the primary",
        "a pooler for each server",
        "two proxies",
        "one of two ports is tied to the server",
    ],
)
def test_the_proxy_follows_this_primary(
    servers: dict[str, str], expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`servers` has the start and the port of the server behind each endpoint.  The driver is only on the hosts."""
    monkeypatch.setitem(sys.modules, "psycopg2", SimpleNamespace(Error=OSError))
    client = SimpleNamespace(connect=None, flat=None, one_line=None, patroni=None, status=None)
    monkeypatch.setitem(sys.modules, "client", client)
    monkeypatch.setenv("ONETHRONE_SERVICES", " ".join(servers))
    proxy = runpy.run_path(str(catalog.descriptions()["patroni"].with_name("patroni_settings.py")))["proxy"]
    ticks = iter(range(100))
    clock = SimpleNamespace(monotonic=lambda: next(ticks), sleep=lambda _: None)
    proxy.__globals__.update(query=lambda _, via="": servers[via], time=clock)
    assert proxy() == expected
