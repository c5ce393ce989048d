"""The reports of several hosts come in at once: what reads them bears that."""

from __future__ import annotations

import subprocess
import sys

import pytest

CONVERT = """
import sys, threading
import msgspec

sys.setswitchinterval(1e-6)
for _ in range(500):
    inner = msgspec.defstruct("Inner", [(f"i{n}", "int | None", None) for n in range(8)])
    outer = msgspec.defstruct("Outer", [(f"o{n}", "int | None", None) for n in range(12)] + [("inner", inner, None)])
    together = threading.Barrier(6)

    def convert(kind=outer):
        together.wait(60)
        msgspec.convert({"o0": 1, "inner": {"i1": 3}}, kind)

    threads = [threading.Thread(target=convert) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
"""


@pytest.mark.slow
def test_threads_that_convert_to_a_type_for_the_first_time_at_once_do_not_crash() -> None:
    """msgspec 0.22 did, and a run ended without a word when the first reports of its hosts came together."""
    process = subprocess.run([sys.executable, "-c", CONVERT], capture_output=True, text=True, timeout=120, check=False)
    assert (process.returncode, process.stderr) == (0, "")
