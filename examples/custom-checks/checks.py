"""A custom workload and a custom guarantee for etcd. They need no third-party client library.

onethrone run --system etcd --hosts lab:3 --workload checks.py:Puts --guarantee checks.py:no_put_is_lost
"""

import base64
import json
import urllib.request
from collections.abc import Iterable, Iterator
from typing import Any

import onethrone


def no_put_is_lost(ops: Iterable[onethrone.Op]) -> Iterator[onethrone.Violation]:
    """Every acknowledged put appears in every final listing of the keys."""
    puts = [op for op in ops if op.f == "put" and op.type == "ok"]
    lists = [op for op in ops if op.f == "list" and op.type == "ok"]
    if not puts or not lists:
        raise onethrone.NotTested("it needs at least one successful put and one successful list")
    for final in lists:
        keys = set(final.value)
        for put in puts:
            if put.index < final.index and put.value not in keys:
                yield onethrone.Violation(f"{final.server} lost the key {put.value}", [put, final])


class Puts(onethrone.Client):
    """Puts unique keys through etcd's HTTP gateway, and lists them at the end."""

    def open(self, endpoint: onethrone.Endpoint) -> None:
        self.url = f"http://{endpoint}/v3/kv"

    def generate(self) -> tuple[str, Any]:
        return "put", f"k{self.unique()}"

    def final(self) -> list[tuple[str, Any]]:
        return [("list", None)]

    def invoke(self, op: onethrone.Operation) -> None:
        if op.f == "put":
            self._post("put", key=op.value)
        else:
            rows = self._post("range", key="k", range_end="l").get("kvs", [])
            op.value = [base64.b64decode(row["key"]) for row in rows]

    def _post(self, method: str, **fields: str) -> Any:
        body = json.dumps({name: base64.b64encode(text.encode()).decode() for name, text in fields.items()})
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{self.url}/{method}", body.encode(), timeout=5) as response:
            return json.load(response)
