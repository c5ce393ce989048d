"""Declares the functions that fill a table. `checker.loading` lists the core's, with their ranks.

A plug-in may add facts of its own kinds, and of the core's, such as `down`. The core also understands three kinds,
which only plug-ins add. They are for hosts whose servers are stopped and started by a supervisor, not by Onethrone:

    supervised-stop   the supervisor is stopping the server or has yet to restart it, so it has not `crashed`
    grace-period      the server was told to shut down, so it does not have to answer polls
    new-address       the host got a new address within this span, and its peers may have cached the old one
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from onethrone.checker.facts.fact import Rows, Uncertainty
from onethrone.checker.facts.table import Table
from onethrone.checker.model.extensions import HistoryExtension

AFTER_THE_CORE = 1000
"""The default rank, which is higher than all of the core's."""


@dataclass(frozen=True)
class FactSource(HistoryExtension):
    """Declares a function that derives facts from a history.

    Attributes:
        find: Returns the facts, with the times at which they hold. It is called for the run's table and for each
            group's, and many times while a run is in progress.
        rank: Its position. It can read the facts of sources with lower ranks. Facts that the states of the servers
            depend on, such as `down`, need a rank between 100 and 200.
    """

    find: Callable[[Table], Rows]
    rank: int = AFTER_THE_CORE


@dataclass(frozen=True)
class UncertaintySource(HistoryExtension):
    """Declares a function that finds the times at which a violation cannot be proved.

    Attributes:
        find: Returns the uncertainties, given a table with all its facts.
        rank: Its position. If several uncertainties apply, the verdict quotes the first.
    """

    find: Callable[[Table], Iterable[Uncertainty]]
    rank: int = AFTER_THE_CORE
