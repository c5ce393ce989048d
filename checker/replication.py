"""The settings of a cluster whose primary is replaced by coordinators, such as a DCS or the Sentinels."""

from typing import Annotated

import msgspec

from onethrone.checker.units import Seconds

_Count = Annotated[int, msgspec.Meta(ge=0)]


class Replication(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """How failover works in a primary-replica system, whose replicas do not vote (docs/checking.md, "Primaries")."""

    coordinators: tuple[str, ...] = ()
    """The DCS servers or the Sentinels, as service names or member hosts. Empty if faults cannot reach them."""
    quorum: _Count = 0
    """How many coordinators must agree on a failover, if that is more than a majority."""
    ineligible: tuple[str, ...] = ()
    """The hosts of the members that are configured never to be promoted."""
    holds_lock: bool = False
    """Whether the primary holds a lock in a DCS, and steps down when it cannot renew the lock."""
    failsafe: bool = False
    """Whether a primary that cannot renew its lock stays primary as long as it can reach every replica."""
    replicas_required: _Count = 0
    """How many replicas the primary must be able to reach to acknowledge a write."""
    synchronous: bool = False
    """Whether commits wait for a synchronous standby, and only that standby can be promoted."""
    agent: str = ""
    """The program that runs next to each server, holds its lock, and promotes or demotes it, such as "patroni"."""
    settle_s: Seconds = 0.0
    """How long a replica must have been replicating before the coordinators will promote it, in seconds."""
    rewinds: bool = True
    """Whether a member that has diverged from the primary is rewound so that it can rejoin."""
    rewind_setting: str = ""
    """The setting that enables rewinding, such as "use_pg_rewind". Only used in messages."""
    epoch_setting: str = ""
    """The setting that keeps a member on an old epoch from being promoted, if it is off. Only used in messages."""
    loss_setting: str = ""
    """The setting that reduces lost writes, such as "synchronous_mode_strict". Only used in messages."""
    fencing_setting: str = ""
    """The setting that shortens the time with two primaries, such as "watchdog". Only used in messages."""
