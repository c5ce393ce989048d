"""Whether faults may set a host's wall clock: only where that is no other machine's, and only if somebody allowed it.

The rules:

1.  What the host itself shows counts, never its name: its kernel is not this machine's, the clock is not shared with a
    machine around it, and no service there sets it (`nemesis.injector.capabilities.why_clock_is_shared`).
2.  --allow-host-clock is needed on any host, also on those that Onethrone made.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from onethrone.harness import Message, Option, Text
from onethrone.nemesis.fault_types.backends import HOST_CLOCK
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.injector.capabilities import boot_id

NOT_ALLOWED = "setting the host's clock is not enabled (allow_host_clock)"
"""The reason in a host's capabilities.  Histories record it, so it is the same for commands and for Python."""
HOW_TO_ALLOW = Message(
    "add ", Option("allow_host_clock", True), ", or set allow_host_clock = true under [hosts] in the plan"
)


def obstacle(facts: Mapping[str, Any]) -> str:
    """Why the clock of the host with these facts cannot be set; empty if it can."""
    if facts.get("boot_id") == boot_id():
        return "the host shares its clock with this machine"
    return str(facts.get("own_clock", "the host did not report whether it has its own clock"))


def remedy(of_hosts: Iterable[Mapping[str, str]], fault_types: Iterable[str]) -> Text:
    """What to do if one of these kinds needs only the permission on a host with these capabilities; else empty."""
    is_needed = any(HOST_CLOCK in FAULT_TYPES[fault_type].backends for fault_type in fault_types)
    is_withheld = any(of_host.get(HOST_CLOCK.name) == NOT_ALLOWED for of_host in of_hosts)
    return Message("To let faults set the hosts' clocks, ", HOW_TO_ALLOW, ".") if is_needed and is_withheld else ""


def capabilities(facts: Mapping[str, Any], allowed: bool) -> dict[str, str]:
    """The capability of a host with these facts: "", or the reason why it is not there."""
    return {HOST_CLOCK.name: obstacle(facts) or ("" if allowed else NOT_ALLOWED)}
