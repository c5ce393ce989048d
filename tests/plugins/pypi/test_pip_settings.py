"""Of the user's pip settings, only those that say how to reach an index apply to our downloads."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from onethrone.errors import UsageError
from onethrone.plugins.pypi import pypi
from tests.support.programs import HOST, add_wheel

pytestmark = pytest.mark.slow

FOR_OWN_INSTALLATIONS = {
    **dict.fromkeys(("user", "quiet", "require-virtualenv", "require-hashes", "dry-run", "no-deps", "pre"), "1"),
    **dict.fromkeys(("target", "prefix", "root", "python", "requirement", "constraint"), "elsewhere"),
    "no-binary": ":all:",
    "platform": "win_amd64",
    "use-deprecated": "legacy-resolver",
    "progress-bar": "not-a-choice",
}


class Proxy(SimpleHTTPRequestHandler):
    """Answers for any host, with the files in the working directory."""

    def translate_path(self, path: str) -> str:
        return super().translate_path(path.removeprefix("http://127.0.0.1:1"))


@pytest.fixture
def to_reach_the_index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """The settings for an index that only a proxy can reach. pip has no others."""
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith("PIP_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    Path("simple").mkdir()
    add_wheel(Path("simple/top"), "top", "py3-none-any", "", "base", "1.0")
    for version in ("1.0", "2.0", "3.0rc1"):
        add_wheel(Path("simple/base"), "base", "py3-none-any", "", version=version)
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01], daemon=True).start()
        yield {"index-url": "http://127.0.0.1:1/simple", "proxy": f"http://127.0.0.1:{proxy.server_port}"}
        proxy.shutdown()


def write_section(name: str, settings: dict[str, str]) -> None:
    with Path("pip.conf").open("a") as file:
        file.writelines([f"[{name}]\n", *(f"{key} = {value}\n" for key, value in settings.items())])


def test_settings_for_own_installations_change_nothing(to_reach_the_index, monkeypatch) -> None:
    write_section("global", FOR_OWN_INSTALLATIONS | {"index-url": "http://127.0.0.1:1/overridden"})
    write_section("install", FOR_OWN_INSTALLATIONS | {"index-url": to_reach_the_index["index-url"]})
    for name, value in (FOR_OWN_INSTALLATIONS | {"proxy": to_reach_the_index["proxy"]}).items():
        monkeypatch.setenv(f"PIP_{name.upper().replace('-', '_')}", value)

    assert pypi.list_releases("base") == ("1.0", "2.0")
    with pypi.fetched(["top"], HOST) as tree:
        assert tree.packages == ("base==2.0", "top==1.0")


def test_a_broken_configuration_is_named(to_reach_the_index) -> None:
    Path("pip.conf").write_text("index-url = without a section\n")
    with pytest.raises(UsageError, match=r"no section headers.*pip\.conf"):
        pypi.list_releases("base")
