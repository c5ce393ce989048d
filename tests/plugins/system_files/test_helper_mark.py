"""A script on the hosts cannot import the injector, so it repeats one of its constants."""

from __future__ import annotations

from onethrone.nemesis.injector.server.process_tree import HELPER_MARK
from onethrone.plugins.system_files import commands_on_host


def test_the_injector_recognizes_our_helpers() -> None:
    assert HELPER_MARK == commands_on_host.HELPER_MARK
