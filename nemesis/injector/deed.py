"""What a deed is: see `nemesis.injector.actions`, which has them all."""

from __future__ import annotations

from typing import Any, Dict, Set

from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.processes import Op


class Deed:
    """One way to do harm to this host, and to take it back."""

    def __init__(self, host: Host) -> None:
        self.host = host

    def begin(self, request: Dict[str, Any]) -> Op:
        """Do it, and return the evidence.  Raises Refused."""
        raise NotImplementedError

    def give_back(self, fault_id: str, again: bool) -> Op:
        """Give back what the fault holds.  `again`: it was given back before, and that did not show.

        Raises Refused when it does not show this time.
        """
        raise NotImplementedError

    def faults(self) -> Set[str]:
        """The faults that hold something."""
        raise NotImplementedError

    def heal(self) -> Op:
        """Give back what any fault holds, but start no server.  Raises Refused."""
        raise NotImplementedError
