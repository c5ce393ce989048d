"""A plug-in with a mistake that shows only when its servers are to be started."""

from __future__ import annotations

from onethrone.systems import Command, Program
from tests.toys.claimant import Claimant


class Clueless(Claimant):
    def programs(self, host: str) -> list[Program]:
        return []  # or the harness would look for them in the command, before the run begins

    def command(self, host: str) -> Command:
        commands: dict[str, Command] = {}
        return commands[host]
