"""Every kind of file that users save, as editors and Windows would save it.

A variant either gives the same result as the clean file, or is refused with an error that names the cause.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.checker.history import HistoryError, read
from onethrone.harness.plan import file as plan_file
from onethrone.harness.systems import registry
from onethrone.harness.systems.packages import uploads
from onethrone.harness.util import secret_detection
from onethrone.harness.util.filesystem import saved_copies
from onethrone.node import zoo_cfg
from tests.journeys.command import CommandResult, onethrone
from tests.journeys.record import unpack
from tests.support.paths import ROOT

pytestmark = pytest.mark.needs_plugins

SCHEDULE = '[[faults]]\ntype = "kill"\ntargets = "leader"\nfor = "2s"\n'
SYSTEM = """# A café's system.
title = "the thing"
ports = [7001]
detect_s = 2
start = '''
echo one \\
    two
exec thingd {host} --stay
'''

[patterns]
leads = 'became leader at term (?P<epoch>\\d+)$'
"""
LEASE = """store = "none"\nstart = "exec worker"\n\n[lease]\nduration_s = 4\n"""
APPLICATION = 'write = "POST http://n1:8080/orders/{value}"\nlist = "GET http://n1:8080/orders"\n'
GUARANTEE = """def holds(table):\n    found = ["a problem"]\n    return found[:0]\n"""
HISTORY = (ROOT / "tests/histories/bad-two-leaders-in-one-epoch.jsonl").read_text()
DRY = "--hosts lab:3 --seed 1 --dry-run"
QUICK = f"--schedule kill.toml {DRY}"


class Sample(NamedTuple):
    """A clean file, and the command that reads it as FILE."""

    suffix: str
    text: str
    command: str
    code: int = 0


SAMPLES = {
    "plan": Sample(".toml", 'system = "onethrone"\n\n[time]\nlimit_s = 41\n', f"run --plan FILE --faults kill {DRY}"),
    "campaign plan": Sample(
        ".toml",
        'name = "night"\nseed = 1\n[hosts]\nensembles = ["lab:3"]\n[[targets]]\nfault_sets = ["crashes"]\n',
        "campaign FILE --dry-run",
    ),
    "TOML schedule": Sample(".toml", SCHEDULE, f"run --schedule FILE {DRY}"),
    "JSON schedule": Sample(
        ".json",
        '{"faults": [\n    {"type": "kill", "targets": "leader", "for": "2s"}\n]}\n',
        f"run --schedule FILE {DRY}",
    ),
    "system file": Sample(".toml", f'name = "thing"\n{SYSTEM}', f"run --system FILE {QUICK}"),
    "unnamed system file": Sample(".toml", SYSTEM, "system check FILE"),
    "lease file": Sample(".toml", LEASE, "system check FILE"),
    "application file": Sample(".toml", APPLICATION, f"run --system etcd --application FILE {QUICK}"),
    "custom check": Sample(".py", GUARANTEE, f"run --guarantee FILE:holds {QUICK}"),
    "history": Sample(".jsonl", HISTORY, "check FILE", 1),
}
MISTAKES: dict[str, tuple[Callable[[str], bytes], str]] = {
    "UTF-16": (lambda text: text.encode("utf-16"), "not as UTF-16"),
    "UTF-16 without a mark": (lambda text: text.replace("é", "e").encode("utf-16-le"), "not as UTF-16|null bytes"),
    "Windows-1252": (lambda text: text.replace('"', '"é', 1).encode("cp1252"), "Windows-1252|Non-UTF-8"),
    "typographic quotes": (lambda text: re.sub('"(.+?)"', r"“\1”", text).encode(), "typographic|character '“'"),
    "one typographic quote": (
        lambda text: re.sub('"([A-Za-z].*?)"', r'"\1”', text).encode(),
        "typographic|unterminated string",
    ),
    "non-breaking spaces": (lambda text: re.sub("([=:]) ?", "\\1\u00a0", text).encode(), r"U\+00A0"),
}
every_sample = pytest.mark.parametrize("sample", SAMPLES.values(), ids=SAMPLES.keys())


@pytest.fixture(autouse=True)
def _own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("kill.toml").write_text(SCHEDULE)


def from_notepad(text: str) -> bytes:
    return text.replace("\n", "\r\n").encode("utf-8-sig")


def give(sample: Sample, name: str, content: bytes) -> CommandResult:
    """Saves the file, and runs the sample's command on it. In the output, FILE stands for its path."""
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_bytes(content)
    code, *outputs = onethrone(*(word.replace("FILE", name) for word in sample.command.split()))
    for spelling in (shlex.quote(name), name):
        outputs = [output.replace(spelling, "FILE") for output in outputs]
    return CommandResult(code, *outputs)


@pytest.mark.slow
@every_sample
def test_an_ordinary_file_gives_the_same_result_as_a_clean_one(sample: Sample) -> None:
    clean = give(sample, f"clean{sample.suffix}", sample.text.encode()).expect(sample.code)
    assert clean.stdout
    with_blanks = re.sub(r'(?m)(["}\]])$', r"\1 \t", sample.text.replace(" = ", "\t=\t")) + "\n \n"
    upper_case = sample.suffix.upper().replace("PY", "py")  # Python itself would not import a file.PY
    variants = {
        f"Größe/ЗАКАЗЫ{upper_case}": from_notepad(sample.text.removesuffix("\n")),
        f"v1.2 (copy)/my thing-3.5{sample.suffix}": from_notepad(with_blanks),
    }
    for name, content in variants.items():
        assert give(sample, name, content) == clean, name


@pytest.mark.slow
@every_sample
def test_an_error_names_the_cause(sample: Sample) -> None:
    for number, (mistake, (saved, cause)) in enumerate(MISTAKES.items()):
        result = give(sample, f"mistake{number}{sample.suffix}", saved(sample.text))
        assert (result.code, bool(re.search(cause, result.stderr))) == (254, True), f"{mistake}: {result.stderr}"


@pytest.mark.parametrize(
    ("name", "text", "command", "cause"),
    [
        ("a.json", '{"faults": [], "faults": []}', "--schedule FILE", "the key 'faults' appears twice"),
        ("a.json", '{"faults": [{"for": "1s", "for": "9s"}]}', "--schedule FILE", "the key 'for' appears twice"),
        ("a.toml", "name = 'a’\nseed = 1\n", "--plan FILE", "line 1; replace the typographic quote ’"),
        ("orders.toml.txt", APPLICATION, "--application FILE", "ends in .toml"),
        ("my orders.TOML.TXT", f"{APPLICATION}oops", "--application FILE", "ends in .toml"),
        ("orders", APPLICATION, "--application FILE", "ends in .toml"),
        ("orders.yaml", "read: http://n1/\n", "--application FILE", "must be TOML"),
        ("orders.toml.txt", APPLICATION, "--application orders.toml", "Remove the .txt"),
        ("thing.toml.txt", SYSTEM, "--system FILE", "must end in .toml"),
        ("thing.toml.txt", SYSTEM, "--store FILE --candidate true", "must end in .toml"),
        ("checks.py.txt", GUARANTEE, "--guarantee FILE:holds", "ends in .py"),
        ("unused", "", "--system etcd --set version=“3.4.3”", "typographic quotes"),
        ("unused", "", "--name=‘night’", "typographic quotes"),
        ("APP.YAML", "\ufeffapiVersion: v1\r\nkind: Pod\r\n", "--system FILE", "a Kubernetes manifest"),
    ],
)
def test_a_mistake_that_is_hard_to_see_is_named(name: str, text: str, command: str, cause: str) -> None:
    assert cause in give(Sample("", "", f"run {command} {DRY}"), name, text.encode()).expect(254).stderr


def test_typographic_quotes_around_a_file_in_a_command_are_named() -> None:
    Path("lock.py").touch()
    result = onethrone("run", "--store", "etcd", "--candidate", "python3 “lock.py”", "--lease-time", "5s", "--dry-run")
    assert "typographic quotes" in result.expect(254).stderr


def test_an_empty_line_is_only_accepted_at_the_end_of_a_history(monkeypatch: pytest.MonkeyPatch) -> None:
    first, second, *_ = HISTORY.splitlines(keepends=True)
    Path("end.jsonl").write_text(f"{first}{second}\n")
    Path("middle.jsonl").write_text(f"{first}\n{second}")
    for size in (len(first), len(first) + 1, len(first + second) - 1, len(first + second)):
        monkeypatch.setattr("onethrone.checker.history.reader._CHUNK_BYTES", size)
        assert len(list(read("end.jsonl"))) == 2
        with pytest.raises(HistoryError, match=":2: the line is empty"):
            list(read("middle.jsonl"))


def test_a_log_for_system_check_may_come_from_windows() -> None:
    Path("thing.toml").write_text(SYSTEM.replace("'became", "'^became"))
    sample = Sample(".log", "became leader at term 3\n", "system check thing.toml --log FILE")
    assert give(sample, "n1.log", from_notepad(sample.text)) == give(sample, "n1.log", sample.text.encode())
    assert "not as UTF-16" in give(sample, "n1.log", sample.text.encode("utf-16")).expect(254).stderr


def test_zoo_cfg_keeps_its_first_key() -> None:
    servers = "".join(f"server.{sid}=127.0.0.{sid}:2888:3888\n" for sid in (1, 2, 3))
    texts = {"zoo.cfg": f"tickTime=500\ninitLimit=9\nsyncLimit=5\ndataDir=.\nclientPort=2181\n{servers}", "myid": "1\n"}
    configs = []
    for saved in (str.encode, from_notepad):
        for name, text in texts.items():
            Path(name).write_bytes(saved(text))
        configs.append(zoo_cfg.load("zoo.cfg"))
    assert configs[0] == configs[1]


# ---- files that are sent to the hosts --------------------------------------------------------------------------------

SCRIPT = "#!/bin/sh\nword=works\necho $word\n"


@pytest.mark.parametrize("text", [SCRIPT, "port 1\n"], ids=["script", "configuration"])
def test_only_a_script_is_converted_for_the_hosts(text: str) -> None:
    from onethrone.plugins.system_files.system import file_content

    Path("sent").write_bytes(from_notepad(text))
    expected = text.encode() if text == SCRIPT else from_notepad(text)
    assert file_content("sent", Path("sent"), {}).encode() == expected


def test_uploaded_scripts_from_windows_run() -> None:
    with_archive = b"#!/bin/sh\nexit\n\r\n\xff"
    Path("app").mkdir()
    Path("app/run").write_bytes(from_notepad(SCRIPT))
    Path("app/library.sh").write_bytes(from_notepad(SCRIPT.partition("\n")[2]))
    Path("app/installer").write_bytes(with_archive)
    for source, name in (("app", "folder"), ("app/library.sh", "file")):
        uploads.copy(Path(source), uploads.sha256(Path(source)), "sent", Path(name))
    for command in ("folder/sent/run", "sh folder/sent/library.sh", "sh file/sent"):
        assert subprocess.check_output(command.split(), timeout=10) == b"works\n"
    assert Path("folder/sent/installer").read_bytes() == with_archive
    assert Path("app/run").read_bytes() == from_notepad(SCRIPT)


@pytest.mark.parametrize("name", ["my worker.sh", "worker (1).sh", "./größer 1.2.sh"])
def test_a_command_may_be_a_file_with_spaces_in_its_name(name: str) -> None:
    from onethrone.plugins.system_files.required_files import RequiredFiles

    Path(name).write_text(SCRIPT)
    os.chmod(name, 0o755)
    needs = RequiredFiles(Path.cwd())
    assert subprocess.check_output(["sh", "-c", needs.add_command(name)], timeout=10) == b"works\n"
    assert list(needs.paths.values()) == [Path(name).absolute()]


def test_a_script_in_utf16_is_refused() -> None:
    sample = Sample(".sh", SCRIPT, "run --store none --candidate ./FILE --dry-run")
    assert "not as UTF-16" in give(sample, "worker.sh", SCRIPT.encode("utf-16")).expect(254).stderr


# ---- saved copies ----------------------------------------------------------------------------------------------------

PASSWORD = "correct-horse-9"


@pytest.mark.parametrize(
    "text", [f"requirepass {PASSWORD}\nport 1\n", f"password: {PASSWORD}\n", f"password: |\n  {PASSWORD}\n"]
)
def test_a_secret_is_found_in_a_file_from_windows(text: str) -> None:
    Path("server.conf").write_bytes(from_notepad(text))
    assert {found.value for found in secret_detection.find(saved_copies.text_of(Path("server.conf")))} == {PASSWORD}


@pytest.mark.slow
def test_the_saved_copy_repeats_and_packs(monkeypatch: pytest.MonkeyPatch) -> None:
    own = Path("my files 1.0", "Größe 3.5.TOML").absolute()
    own.parent.mkdir()
    table = '[files]\n"run.sh" = { from = "my run.sh" }\n"server.conf" = { from = "server.conf" }\n'
    own.write_bytes(from_notepad(f"{SYSTEM}{table}"))
    own.with_name("my run.sh").write_bytes(from_notepad(SCRIPT))
    own.with_name("server.conf").write_bytes(from_notepad(f"requirepass {PASSWORD}\n"))
    Path("mine.toml").write_text(f'system = "{own}"\n[hosts]\nmake = "lab:3"\n')
    run = unpack("toml-system")
    for old in run.glob("*.toml"):
        old.unlink()
    plan_file.save(plan_file.load(Path("mine.toml")), run / "plan.toml")
    shutil.rmtree(own.parent)
    registry.load.cache_clear()

    assert "exec thingd" in onethrone("run", "--schedule", run, "--dry-run").expect(0).stdout
    pack = Path(onethrone("pack", run).expect(0).stdout.strip()).rename("SENT.ZIP")
    with zipfile.ZipFile(pack) as archive:
        contents = [archive.read(name) for name in archive.namelist()]
    assert from_notepad(SCRIPT) in contents
    assert not any(PASSWORD.encode() in content for content in contents)
    monkeypatch.setenv("REQUIREPASS", PASSWORD)
    assert "exec thingd" in onethrone("run", "--schedule", pack, "--trust", "--dry-run").expect(0).stdout
