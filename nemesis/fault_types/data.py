"""Data faults: a server's data is wiped, restored from an earlier copy, truncated, or changed by one bit.

All four kill the server, modify its data directory, and restart the server on that data when they end. If the server
exits or does not rejoin, it gets its intact data back (`nemesis.injector.data_faults`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from onethrone.nemesis.fault_types.backends import DATA_COPY, DATA_DIR
from onethrone.nemesis.fault_types.interface import (
    Effects,
    FaultError,
    FaultSpec,
    FaultTemplate,
    OnServers,
    Param,
    Params,
)
from onethrone.nemesis.formatting import count

FILE = Param(
    "a file name or path in the data directory, with `*` as a wildcard; default: a recently modified file",
    text=r"[^\x00-\x1f]{1,200}",
    optional=True,
)
SIZE_MAX = 1e12
COPY_AT = "copy_at_s"
COPIES_MAX = 8
"""The maximum number of different `copy_at_s` values in a schedule. Each value needs a copy on every host."""


def _templates(name: str) -> tuple[FaultTemplate, ...]:
    """Returns templates that aim the named fault type at the leader and at a follower."""
    return FaultTemplate(name, "leader"), FaultTemplate(name, "follower")


class DataFault(OnServers):
    """The base class of the fault types that kill a server and modify its data directory."""

    backends = (DATA_DIR,)
    effect = "down"
    conflicts = {
        "power-cut": "a power cut could lose the modified data, or the backup of the intact data",
        **dict.fromkeys(("disk-full", "disk-slow", "disk-failing"), "data faults need a working disk"),
    }
    needs_own_server = "Onethrone never modifies the data of an attached server"
    hits_services = False
    stop_verbs = ("is restarted with the modified data", "are restarted with the modified data")

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{"down": list(hosts)}, {"data": list(hosts)}]

    def history_fields(self, params: Params) -> dict[str, Any]:
        """Marks the fault with `corrupts` if its type damages the contents of a file."""
        return {"corrupts": True} if "file" in self.params else {}

    def check_params(self, fault: FaultSpec) -> None:
        """Raises FaultError if the `file` parameter points outside the data directory."""
        file = fault.params.get("file", "")
        if file.startswith("/") or ".." in file.split("/"):
            raise FaultError("params.file", f"{file!r} is not inside the data directory; give a relative path")


class Wipe(DataFault):
    name = "wipe"
    doc = "The server is killed, and restarts without its data."
    permanent_damage = _templates(name)
    request = {"do": "data", "change": name}
    start_verbs = ("is killed and loses all its data", "are killed and lose all their data")
    stop_verbs = ("is restarted without data", "are restarted without data")
    simulation = "Wipe"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['deleted_files'], 'file')} deleted"


class Restore(DataFault):
    name = "restore"
    doc = "The server is killed, and restarts with an earlier copy of its data."
    backends = (DATA_COPY,)
    params = {COPY_AT: Param("when to take the copy; default: at the start of the schedule", 0, 1e7, optional=True)}
    permanent_damage = _templates(name)
    request = {"do": "data", "change": name}
    start_verbs = ("is killed and restored from an old backup", "are killed and restored from old backups")
    simulation = "Restore"

    def check_params(self, fault: FaultSpec) -> None:
        """Raises FaultError unless the copy is taken before the fault starts."""
        copy_at_s = fault.params.get(COPY_AT, 0)
        if copy_at_s and copy_at_s >= fault.at_s:
            raise FaultError(
                "params.copy_at_s",
                f"the copy must be taken before the fault starts at {fault.at_s:g} s, not at {copy_at_s:g} s",
            )

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return f"{count(evidence['changed_files'], 'file')} rolled back by {evidence['copy_age_s']:.1f} s"


class Truncate(DataFault):
    name = "truncate"
    noun = "file truncation"
    doc = "The server is killed, and restarts with one of its files truncated."
    params = {
        "file": FILE,
        "bytes": Param(
            "how many bytes to remove from the end; default: up to 4096", 1, SIZE_MAX, optional=True, whole=True
        ),
    }
    permanent_damage = _templates(name)
    request = {"do": "data", "change": name}
    start_verbs = ("is killed and has a file truncated", "are killed and have files truncated")
    simulation = "Truncate"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return f"{evidence['file']} lost its last {count(evidence['cut_bytes'], 'byte')}"


class BitFlip(DataFault):
    name = "bitflip"
    noun = "bit flip"
    doc = "The server is killed, and restarts with one bit of a file flipped."
    params = {
        "file": FILE,
        "offset": Param(
            "which byte to change; a negative offset counts from the end",
            -SIZE_MAX,
            SIZE_MAX,
            optional=True,
            whole=True,
        ),
        "bit": Param("which bit of that byte to flip; 0 is the least significant", 0, 7, optional=True, whole=True),
    }
    permanent_damage = _templates(name)
    request = {"do": "data", "change": name}
    start_verbs = ("is killed and has a bit flipped in a file", "are killed and have bits flipped in files")
    simulation = "BitFlip"

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        return f"bit {evidence['bit']} of byte {evidence['offset']} in {evidence['file']} flipped"


def copy_times(faults: Iterable[FaultSpec]) -> list[float]:
    """Returns the times at which the `restore` faults need a copy of the data, in seconds of the schedule."""
    return sorted({float(fault.params.get(COPY_AT, 0)) for fault in faults if fault.type == Restore.name})
