"""Fills in a system's `url`, which the user's programs get in ONETHRONE_URL."""

from __future__ import annotations

import re

from onethrone.harness.util import masking
from onethrone.plugins.system_files.placeholders import fill

_LOGIN = re.compile(r"://((?P<user>[^:/@]*):(?P<password>[^/@]+))@")


def connection_string(url: str, servers: str) -> str:
    """Returns the `url` for these servers ("HOST:PORT,..."), and masks its password in all later output.

    >>> connection_string("db://{servers}/main", "n1:1,n2:1"), connection_string("db://{server}/main", "n1:1,n2:1")
    ('db://n1:1,n2:1/main', 'db://n1:1/main,db://n2:1/main')
    """
    if login := _LOGIN.search(url):
        # A password that equals the user's name, such as `guest`, is a common word. So only the pair is masked.
        masking.hide([login[1] if login["password"] == login["user"] else login["password"]])
    if "{server}" in url:
        return ",".join(fill(url, {"server": server}) for server in servers.split(",") if server)
    return fill(url, {"servers": servers})
