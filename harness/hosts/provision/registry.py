"""Finds the provisioner that a text asks for: our own by the table below, others by the entry points of packages.

    parse("lab:5")                              a scheme and what it makes of the rest
    parse("n1,n2,n3", Path("ssh_config"))       names without a scheme: hosts that exist

An entry point of the group `onethrone.hosts` has the name of a scheme, and is an instance of a `interface.Provisioner`:

    [project.entry-points."onethrone.hosts"]
    toy = "toy_hosts:PROVISIONER"
"""

from __future__ import annotations

import contextlib
import difflib
import importlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from importlib.metadata import EntryPoint, entry_points
from pathlib import Path

from onethrone.harness import UsageError, describe_unexpected
from onethrone.harness.hosts.provision.interface import Hosts, HostSpec, Provisioner, SupportsBuild, refuse_missing

GROUP = "onethrone.hosts"

_REQUIRED = ("scheme", "parse", "missing_tools", "up", "down", "list")
_EXISTING = "ssh"
_OURS = {
    "lab": "onethrone.harness.hosts.provision.lab:PROVISIONER",
    "containers": "onethrone.harness.hosts.provision.containers:PROVISIONER",
    "vms": "onethrone.harness.hosts.provision.vms:PROVISIONER",
    _EXISTING: "onethrone.harness.hosts.provision.ssh_config:PROVISIONER",
}
"""Not entry points: a checkout that is not installed has them too, and no package can take their place."""


@cache
def schemes() -> tuple[str, ...]:
    """Every scheme that is known, ours first."""
    return tuple(dict.fromkeys([*_OURS, *(entry.name for entry in entry_points(group=GROUP))]))


def is_local(spec: HostSpec) -> bool:
    """Whether these hosts are made on this machine, so that more of them cost nothing but its cores and memory."""
    return spec.provisioned and spec.scheme in _OURS


def is_lab(spec: HostSpec) -> bool:
    """Whether these hosts are made for the run, with resolvers of ours, and with a folder that they all share."""
    return spec.scheme == "lab"


@cache
def provisioner(scheme: str) -> Provisioner:
    """The one instance of this scheme's provisioner.  UsageError when there is none, or it cannot be loaded."""
    if scheme in _OURS:
        module, _, attribute = _OURS[scheme].partition(":")
        ours: Provisioner = getattr(importlib.import_module(module), attribute)
        return ours
    entries = list(entry_points(group=GROUP, name=scheme))
    if not entries:
        raise UsageError(f"unknown host type {scheme!r}{_nearest(scheme)}")
    if len(entries) > 1:
        targets = " and ".join(entry.value for entry in entries)
        raise UsageError(f"more than one package provides {scheme} hosts: {targets}", remedy="Uninstall one of them.")
    return _load(entries[0])


def parse(text: str, ssh_config: Path | None = None) -> HostSpec:
    """The hosts that `text` asks for, checked.  UsageError says what is wrong with it."""
    scheme, colon, _ = text.strip().partition(":")
    if "," in scheme or not (colon or scheme in schemes()):
        return existing(text.split(","), ssh_config)
    spec = provisioner(scheme).parse(text.strip())
    if spec.provisioned and ssh_config is not None:
        raise UsageError(
            f"{text}: hosts that Onethrone creates have their own OpenSSH config",
            remedy="Omit the OpenSSH config, or specify existing hosts.",
        )
    return replace(spec, ssh_config=ssh_config)


def existing(names: Sequence[str], ssh_config: Path | None = None) -> HostSpec:
    """Hosts that somebody else makes, known by these names to `ssh_config`.  Raises UsageError."""
    return replace(provisioner(_EXISTING).parse(f"{_EXISTING}:{','.join(names)}"), ssh_config=ssh_config)


def up(
    spec: HostSpec, directory: Path | None = None, *, persistent: bool = False, log: Callable[[str], object] = str
) -> Hosts:
    """Make the hosts, after this machine was found to have what that takes.  See `Provisioner.up` for the errors.

    `log` receives a message if it will take long.
    """
    chosen = provisioner(spec.scheme)
    refuse_missing(chosen.scheme, chosen.missing_tools())
    if isinstance(chosen, SupportsBuild) and (message := chosen.pending_build(spec)):
        log(message)
    return chosen.up(spec, directory, persistent=persistent)


@contextlib.contextmanager
def hosts_for(spec: HostSpec, log: Callable[[str], object] = str, *, keep: bool = False) -> Iterator[Hosts]:
    """The hosts for as long as the block lasts, or, to `keep` them, until somebody ends them; for `log` see `up`."""
    hosts = up(spec, persistent=keep and spec.provisioned, log=log)
    try:
        yield hosts
    finally:
        if keep and hosts.directory is not None:
            log(f"keeping the hosts running; to log in: ssh -F {hosts.ssh_config} {hosts.names[0]}")
            log(f"to remove them: onethrone hosts down --dir {hosts.directory}")
        elif hosts.directory is not None:
            provisioner(spec.scheme).down(hosts.directory)


def _load(entry: EntryPoint) -> Provisioner:
    try:
        loaded: Provisioner = entry.load()
    except Exception as error:  # a package of somebody else's: whatever it raises is a reason why it cannot be used
        raise UsageError(
            f"cannot load {entry.value}, which provides {entry.name} hosts: {describe_unexpected(error)}",
            remedy="Fix or uninstall the package that declares it.",
        ) from error
    if lacking := [name for name in _REQUIRED if not hasattr(loaded, name)]:
        raise UsageError(
            f"{entry.value} is not a provisioner: it is missing {', '.join(lacking)}",
            remedy="See `onethrone.hosts.Provisioner`.",
        )
    if loaded.scheme != entry.name:
        raise UsageError(
            f"{entry.value} has the scheme {loaded.scheme!r}, but its entry point is named {entry.name!r}",
            remedy="The two names must match. Fix the package that declares it.",
        )
    return loaded


def _nearest(scheme: str) -> str:
    names = schemes()
    close = difflib.get_close_matches(scheme, names, n=1)
    return f" (did you mean {close[0]}?)" if close else f" (available: {', '.join(names)})"
