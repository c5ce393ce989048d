"""The op that the plug-in adds to the history."""

import msgspec

from onethrone.checker.model.op_types import OpType


class Traffic(msgspec.Struct):
    """The packets per second that a host sent since its previous sample, and how many it may send."""

    host: str
    rate: float
    limit: int


TRAFFIC = OpType("traffic", Traffic, describe=lambda sample: f"{sample.host} sends {sample.rate:.0f} packets a second")
