"""The source `maven`, with the real Maven and Maven Central."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.errors import UsageError
from onethrone.harness.systems.packages.program_cache import HostPlatform, ProgramTree, UnavailableProgram
from onethrone.harness.systems.programs import fetched, releases_of
from onethrone.systems import Program

pytestmark = [pytest.mark.java, pytest.mark.timeout(600)]

JUNIT = "junit:junit"


@pytest.fixture(autouse=True)
def _empty_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def fetch(origin: str, version: str) -> ProgramTree:
    with fetched(Program("jars", maven=origin, version=version), HostPlatform("x86_64", "3.11.2", "2.36")) as tree:
        return tree


def test_all_runtime_jars_are_recorded_and_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / ".mvn").mkdir()  # it is above the cache, and would keep Java from starting
    (tmp_path / ".mvn" / "jvm.config").write_text("-XX:+NoSuchOption")
    origin = f"{JUNIT} org.slf4j:slf4j-api:2.0.13"
    tree = fetch(origin, "4.13.2")
    assert {jar.name for jar in tree.path.iterdir()} == {
        "junit-4.13.2.jar",
        "hamcrest-core-1.3.jar",
        "slf4j-api-2.0.13.jar",
    }
    assert tree.packages == ("junit:junit==4.13.2", "org.hamcrest:hamcrest-core==1.3", "org.slf4j:slf4j-api==2.0.13")
    monkeypatch.setenv("PATH", "")
    assert fetch(origin, "4.13.2") == tree


def test_releases_are_in_order_and_the_newest_is_the_default() -> None:
    releases = releases_of(Program("jars", maven=JUNIT))
    assert releases[releases.index("4.9") :][:5] == ("4.9", "4.10", "4.11", "4.12", "4.13")
    assert fetch(JUNIT, "").version == releases[-1]


def test_an_unknown_release_lists_the_closest() -> None:
    with pytest.raises(UnavailableProgram, match=r"(?s)has no junit:junit 4\.12\.7.*4\.12, 4\.13, "):
        fetch(JUNIT, "4.12.7")


def test_an_unknown_artifact_is_named() -> None:
    with pytest.raises(UnavailableProgram, match="finds no artifact junit:no-such-artifact"):
        fetch(f"{JUNIT} junit:no-such-artifact:1.0", "4.13.2")


def test_the_users_mirror_is_used_and_named_if_it_is_unreachable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".m2").mkdir()
    mirror = "<mirror><id>mine</id><mirrorOf>*</mirrorOf><url>https://127.0.0.1:1/</url></mirror>"
    (tmp_path / ".m2" / "settings.xml").write_text(f"<settings><mirrors>{mirror}</mirrors></settings>")
    monkeypatch.setenv("MAVEN_OPTS", f"-Duser.home={tmp_path}")
    unreachable = r"(?s)Maven cannot fetch .*127\.0\.0\.1:1.*Check your network"
    with pytest.raises(UnavailableProgram, match=unreachable):
        fetch(JUNIT, "4.13.2")
    with pytest.raises(UnavailableProgram, match=unreachable):
        releases_of(Program("jars", maven=JUNIT))


def test_a_missing_java_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JAVA_HOME", str(tmp_path))
    with pytest.raises(UsageError, match=r"needs Maven and Java, but mvn did not start: .*JAVA_HOME"):
        fetch(JUNIT, "4.13.2")
