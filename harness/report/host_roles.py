"""Labels each host with its role, so that a report can say "n1 (witness)" and not just "n1".

An ordinary voting server has no label.
"""

from __future__ import annotations

from collections.abc import Collection

from onethrone.checker.model.schema import RunOp, ServerEntry


def role_label(run: RunOp, host: str, routes: Collection[str], supplied: str | None = None) -> str:
    """Returns the role of a server or service, such as "DCS", or "" for an ordinary server.

    `routes` are the `via` values of Onethrone's own clients, such as "haproxy:5000". `supplied` is the role that a
    plug-in gave the host.
    """
    if host in run.coordinators:
        return f"with {_coordinator(run)}" if host in run.ensemble else _coordinator(run)
    if supplied:
        return supplied
    if service := run.services.get(host):
        is_proxy = any(route.partition(":")[0] == (service.name or host) for route in routes)
        return "proxy" if is_proxy else "service"
    if (server := run.ensemble.get(host)) is None:
        return ""
    return _member(run, host, server)


def _member(run: RunOp, host: str, server: ServerEntry) -> str:
    """Returns how a member differs from an ordinary voter, such as "witness", or "" if it does not."""
    if host in run.without_data:
        return "witness"
    if server.delay_s:
        return "delayed replica"
    if server.role == "observer":
        return "observer" if run.words.zab else "learner"
    return ""


def _coordinator(run: RunOp) -> str:
    """Returns what the run's coordinators are: "DCS", "Sentinel", or "coordinator" if the history does not say."""
    if run.replication and run.replication.holds_lock:
        return "DCS"
    names = [run.system or "", *(run.services[host].name or host for host in run.coordinators if host in run.services)]
    return "Sentinel" if any("sentinel" in name.lower() for name in names) else "coordinator"
