"""Labs work with Pythons that lack newer system calls."""

import re
import sys
from pathlib import Path

import pytest

from onethrone.harness.hosts.provision import lab, supervisor
from tests.support.labs import ssh
from tests.support.paths import PRODUCT, ROOT

OPTIONAL_CALLS = {
    "os": ("pidfd_open", "P_PIDFD", "memfd_create", "unshare", "setns", "eventfd", "copy_file_range", "getrandom"),
    "signal": ("pidfd_send_signal",),
}
"""What CPython leaves out if it is built against old headers, as for conda-forge and uv, or is older than 3.12."""


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_the_product_uses_no_call_that_a_build_of_python_may_lack() -> None:
    names = [rf"{module}\.{name}\b" for module, names in OPTIONAL_CALLS.items() for name in names]
    pattern = re.compile(rf"(?<![\w`])(?:{'|'.join(names)})")
    sources = [path for folder in PRODUCT for path in (ROOT / folder).rglob("*.py")]
    assert [(path.name, match[0]) for path in sources for match in pattern.finditer(path.read_text())] == []


@pytest.mark.lab
def test_a_lab_comes_up_on_a_python_that_lacks_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = f"""
import runpy, sys
for module, names in {OPTIONAL_CALLS}.items():
    for name in names:
        vars(__import__(module)).pop(name, None)
runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
"""
    monkeypatch.setattr(lab, "_SUPERVISOR", (sys.executable, "-P", "-s", "-S", "-c", program, supervisor.__name__))
    with lab.Lab.up(1, tmp_path / "lab") as hosts:
        assert ssh(hosts, "n1", "hostname") == "n1"
    assert list(tmp_path.iterdir()) == []
