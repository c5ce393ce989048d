"""Decides whether faults may set a host's wall clock. Both of these conditions must hold:

1.  The clock belongs to that host alone. We check the host itself and never trust its name: its kernel is not this
    machine's, it does not share the clock with an enclosing machine, and no service there sets the clock
    (`nemesis.injector.capabilities.why_clock_is_shared`).
2.  The user passed --allow-host-clock. This is required even for hosts that Onethrone created.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from onethrone.harness import Message, Option, Text
from onethrone.nemesis.fault_types.backends import HOST_CLOCK
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.injector.capabilities import boot_id

NOT_ALLOWED = "setting the host's clock is not enabled (allow_host_clock)"
"""The reason in a host's capabilities. Histories record it, so it is the same for commands and for Python."""
HOW_TO_ALLOW = Message(
    "add ", Option("allow_host_clock", True), ", or set allow_host_clock = true under [hosts] in the plan"
)


def why_clock_cannot_be_set(facts: Mapping[str, Any]) -> str | None:
    """Returns why faults cannot set the clock of the host with these probed facts, or None if they can."""
    if facts.get("boot_id") == boot_id():
        return "the host shares its clock with this machine"
    # The host reports an empty reason if the clock is its own.
    return str(facts.get("own_clock", "the host did not report whether it has its own clock")) or None


def remedy(host_capabilities: Iterable[Mapping[str, str]], fault_types: Iterable[str]) -> Text:
    """Returns advice on --allow-host-clock if one of the fault types needs it and some host lacks only that permission.

    Otherwise the result is empty.
    """
    is_needed = any(HOST_CLOCK in FAULT_TYPES[fault_type].backends for fault_type in fault_types)
    is_withheld = any(of_host.get(HOST_CLOCK.name) == NOT_ALLOWED for of_host in host_capabilities)
    return Message("To let faults set the hosts' clocks, ", HOW_TO_ALLOW, ".") if is_needed and is_withheld else ""


def capabilities(facts: Mapping[str, Any], allowed: bool) -> dict[str, str]:
    """Returns the host-clock entry of a host's capabilities: "" if faults may set its clock, otherwise the reason."""
    return {HOST_CLOCK.name: why_clock_cannot_be_set(facts) or ("" if allowed else NOT_ALLOWED)}
