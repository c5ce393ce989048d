"""Keeps the fault types of outside plug-ins away from machines and data that are somebody else's."""

from __future__ import annotations

from collections.abc import Collection

from onethrone.nemesis.extensions import fault_type_owners
from onethrone.nemesis.faults import CORE_FAULT_TYPES

REVIEWED_FAULT_TYPES = (*CORE_FAULT_TYPES, "delete-pod", "lose-replies")
"""The fault types whose effect on servers that we did not start is known.

The list names other plug-ins' faults on purpose: with a flag on the fault type, any plug-in could vouch for itself.
"""


def unreviewed_faults(plugins: Collection[str], servers: str) -> dict[str, str]:
    """Returns the fault types of these plug-ins that must be refused, each with a reason that ends in `servers`."""
    names = [name for name, plugin in fault_type_owners() if plugin in plugins and name not in REVIEWED_FAULT_TYPES]
    return dict.fromkeys(names, f"Onethrone cannot tell whether this plug-in's fault is safe for {servers}")
