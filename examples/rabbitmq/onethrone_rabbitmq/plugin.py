"""Declares the plug-in. Every command loads this module, so it imports the system only when a run needs it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.systems import System


def _system() -> type[System]:
    from onethrone_rabbitmq.system import RabbitMQ

    return RabbitMQ


PLUGIN = Plugin(
    name="rabbitmq_queues",
    summary="Tests RabbitMQ's quorum queues.",
    systems=(Named("rabbitmq-queues", _system),),
)
