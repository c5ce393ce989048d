"""Temporary folders."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from onethrone.harness.util.filesystem.files import temporary_folder
from tests.support.deadlines import wait_until

KILLED = """
import os
from onethrone.harness.util.filesystem.files import temporary_folder
with temporary_folder() as folder:
    print(folder, flush=True)
    os.kill(os.getpid(), 9)
"""


def test_a_temporary_folder_is_removed_however_its_process_ends() -> None:
    with temporary_folder() as folder:
        (folder / "file").touch()
    assert not folder.exists()
    printed = subprocess.run([sys.executable, "-c", KILLED], stdout=subprocess.PIPE, text=True, check=False).stdout
    assert "onethrone-" in printed
    wait_until(lambda: not Path(printed.strip()).exists())
    assert not Path(printed.strip()).exists()
