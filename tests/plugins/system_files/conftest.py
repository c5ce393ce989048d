from __future__ import annotations

import contextlib
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.plugins.system_files.on_host import remove_folder
from tests.plugins.system_files.servers import Create, Servers


@pytest.fixture
def create() -> Iterator[Create]:
    root = Path(tempfile.mkdtemp(prefix="lifecycle-"))
    root.chmod(0o755)  # commands run as another user
    with contextlib.ExitStack() as stack:
        stack.callback(remove_folder, root)

        def servers(text: str, python: str = sys.executable, spares: Sequence[str] = ()) -> Servers:
            created = Servers(root, text, python, spares)
            stack.callback(created.kill)
            return created

        yield servers
