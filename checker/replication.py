"""The settings of a cluster whose primary is replaced by coordinators, such as a DCS or the Sentinels."""

from typing import Annotated

import msgspec

from onethrone.checker.units import Seconds

_Count = Annotated[int, msgspec.Meta(ge=0)]


class Replication(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """How a primary is replaced, if its replicas do not vote (docs/checking.md, "Primaries")."""

    coordinators: tuple[str, ...] = ()
    """The servers of the store, or the Sentinels: services by name, and members by host.  None: they are out of reach
    of the run's faults."""
    quorum: _Count = 0
    """How many deciders must agree, if that is more than a majority."""
    ineligible: tuple[str, ...] = ()
    """The members that the settings never promote, by host."""
    holds_lock: bool = False
    """Whether the deciders are a store, and a primary steps down when it cannot renew its lock there."""
    failsafe: bool = False
    """Whether it stays all the same while it reaches every replica."""
    replicas_required: _Count = 0
    """How many replicas a primary must reach to acknowledge a write."""
    synchronous: bool = False
    """Whether only a synchronous standby is promoted, and commits wait for it."""
    agent: str = ""
    """The program beside each server that holds its lock, and promotes and demotes it, such as "patroni"."""
    settle_s: Seconds = 0.0
    """For how long a replica must have followed before the deciders know that they can promote it."""
    rewinds: bool = True
    """Whether a member that has diverged from the primary is made to follow it all the same."""
    rewind_setting: str = ""
    """The setting that would allow that, such as "use_pg_rewind"; for messages."""
    loss_setting: str = ""
    """The setting that would limit lost writes, such as "synchronous_mode_strict"; for messages."""
    fencing_setting: str = ""
    """The setting that would limit the time with two primaries; for messages."""
