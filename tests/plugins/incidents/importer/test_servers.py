"""Which system and which server wrote a line, and how each file was used."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import onethrone
from onethrone.harness import UsageError
from onethrone.plugins.incidents import api
from tests.plugins.incidents.importer.logs import etcd, import_paths, import_texts, zookeeper
from tests.support.outputs import command

ONE, TWO = "0 starts; 1 leads 1; 60 follows 2", "0.1 starts; 1.1 follows 1; 59.9 leads 2"


@pytest.mark.parametrize("names_writer", [True, False])
def test_servers_that_follow_each_other_in_a_file_are_told_apart(names_writer: bool, tmp_path: Path) -> None:
    text = zookeeper(1, ONE, names_writer=names_writer) + zookeeper(2, TWO, names_writer=names_writer)
    result = import_texts(tmp_path, {"all": text})
    assert result.leaders == [("server-1", 1), ("server-2", 2)]
    assert (result.folder / "server-2" / "server.log").read_text() == zookeeper(2, TWO, names_writer=names_writer)


def test_interleaved_servers_are_told_apart(tmp_path: Path) -> None:
    lines = (zookeeper(0, ONE) + zookeeper(2, TWO.replace("follows 1", "follows 0"))).splitlines(keepends=True)
    result = import_texts(tmp_path, {"all": "".join(sorted(lines, key=lambda line: line[:23]))})
    assert result.leaders == [("server-0", 1), ("server-2", 2)]
    assert [entry["sid"] for entry in result.ops[0].value["ensemble"].values()] == [0, 2]


def test_a_host_is_named_by_the_user_or_its_envelope_and_keeps_its_id(tmp_path: Path) -> None:
    (tmp_path / "one.log").write_text(zookeeper(1, ONE))
    (tmp_path / "two.log").write_text("".join(f"zk0  | {line}\n" for line in zookeeper(2, TWO).splitlines()))
    result = import_paths(tmp_path, f"left={tmp_path}/one.log", tmp_path / "two.log")
    assert {host: entry["sid"] for host, entry in result.ops[0].value["ensemble"].items()} == {"left": 1, "zk0": 2}


@pytest.mark.parametrize("source", ["controller", "history.jsonl", "nemesis"])
def test_a_host_never_takes_a_name_that_the_folder_needs(source: str, tmp_path: Path) -> None:
    text = "".join(f"{source}  | {line}\n" for line in zookeeper(1, ONE).splitlines())
    assert import_texts(tmp_path, {"one": text}).leaders == [(f"{source}-2", 1)]


def test_two_parts_and_two_layouts_of_one_log_are_one_server(tmp_path: Path) -> None:
    texts = {
        "new": zookeeper(1, "500 starts; 501 leads 3"),
        "old": zookeeper(1, ONE),
        "out": zookeeper(1, ONE, names_writer=False),
    }
    result = import_texts(tmp_path, texts)
    assert result.leaders == [("server-1", 1), ("server-1", 3)]
    assert sum(op.f == "started" for op in result.ops) == 2
    assert sum("overlaps with" in note for file in result.imported.files for note in file.notes) == 1


def test_lines_that_a_file_repeats_are_read_once(tmp_path: Path) -> None:
    text = zookeeper(1, ONE)
    result = import_texts(tmp_path, {"one": text + text + zookeeper(1, "99 leads 3")})
    assert result.imported.files[0].skipped == {"repeated": text.count("\n")}
    assert ([epoch for _, epoch in result.leaders], result.imported.clocks["server-1"].steps) == ([1, 3], 0)


def test_interleaved_lines_that_name_no_writer_never_fail_the_run(tmp_path: Path) -> None:
    lines = [zookeeper(1, "0 starts"), zookeeper(2, "1 starts")]
    for sid in (1, 2):
        lines += [zookeeper(sid, f"{2 * sid} follows 3"), zookeeper(sid, f"{2 * sid + 1} leads 5", names_writer=False)]
    result = import_texts(tmp_path, {"all": "".join(lines)})
    assert (len(result.leaders), result.verdict.valid) == (2, "unknown")
    assert "attributed to the wrong server" in result.imported.files[0].notes[0]


def test_every_line_and_every_file_is_accounted_for(tmp_path: Path) -> None:
    stranger = "".join(f"web  | 2031-03-04 10:00:0{second} GET /\n" for second in range(3))
    ours = "".join(f"zk  | {line}\n" for line in zookeeper(1, ONE).splitlines())
    texts = {"compose": stranger + ours, "store": etcd("a", "0 leads 2"), "notes": "call Kim\n", "empty": ""}
    result = import_texts(tmp_path, texts)
    files = {Path(file.path).stem: file for file in result.imported.files}
    assert (files["compose"].understood, files["compose"].skipped) == (ours.count("\n"), {"of other programs": 3})
    assert (files["store"].skipped, files["notes"].skipped) == ({"of etcd": 2}, {"of no known system": 1})
    assert "--system etcd" in files["store"].notes[0]
    assert files["empty"].notes[0].startswith("not read: ")
    assert [epoch for _, epoch in import_texts(tmp_path, texts, system="etcd").leaders] == [2]


def test_a_symptom_that_repeats_is_counted(tmp_path: Path) -> None:
    line = "2031-03-04 10:00:{} [myid:1] - WARN  [main:FileTxnLog@1] - fsync-ing the write ahead log in T took 1500ms\n"
    text = zookeeper(1, "0 starts") + "".join(line.format(at) for at in ("01,000", "03,000", "30,000"))
    counts = [op.value.get("count", 1) for op in import_texts(tmp_path, {"one": text}).ops if op.f == "symptom"]
    assert (len(counts), counts[-1]) == (2, 1)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("2031-03-04 10:00:00 GET /\n", r"the first line is '2031-03-04 10:00:00 GET /'(.|\n)*FILE.toml"),
        (f"{'a' * 16} became leader at term 2\n", "no line starts with a timestamp"),
        (etcd("a", "0 idles"), "log from etcd, but Onethrone recognized no lines about"),
    ],
)
def test_a_log_of_which_nothing_is_understood_is_an_error(text: str, problem: str, tmp_path: Path) -> None:
    (tmp_path / "one.log").write_text(text)
    with pytest.raises(UsageError, match=problem):
        api.import_logs(tmp_path / "one.log", results=tmp_path / "results")
    assert not (tmp_path / "results").exists()


@pytest.mark.slow
def test_the_command_makes_a_folder_that_check_gives_the_same_verdict(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "one.log").write_text(zookeeper(1, ONE))
    (tmp_path / "two.log").write_text(zookeeper(2, TWO.replace("leads 2", "leads 1")))
    code, out, _ = command(
        capsys, "import", tmp_path / "one.log", tmp_path / "two.log", "--results", tmp_path / "r", "--json"
    )
    answer = json.loads(out)
    assert (code, answer["valid"], answer["imported"]["system"]) == (1, False, "zookeeper")
    names = {path.name for path in Path(answer["folder"]).iterdir()}
    assert names >= {"history.jsonl", "results.json", "report.html", "incident.json", "server-1", "server-2"}
    assert not [name for name in names if name.startswith(".")]
    assert command(capsys, "check", tmp_path / "r" / "latest")[0] == 1


@pytest.mark.slow
def test_the_api_returns_a_run_that_never_passes(tmp_path: Path) -> None:
    (tmp_path / "one.log").write_text(zookeeper(1, ONE))
    run = api.import_logs(tmp_path / "one.log", zone="+02:00", results=tmp_path / "results")
    assert (run.valid, [reason.code for reason in run.inconclusive]) == ("unknown", ["faults-unknown"])
    with pytest.raises(UsageError, match=r"^zone: "):
        api.import_logs(tmp_path / "one.log", zone="Mars", results=tmp_path / "results")


def test_a_release_and_a_cluster_id_cannot_forge_lines_of_the_output(tmp_path: Path) -> None:
    forged = '"starting an etcd server", "etcd-version": "3.4.1\\nValid"'
    texts = {name: etcd(name, "0 starts 1; 1 leads 2", cluster=f"{name}\nValid") for name in "ab"}
    result = import_texts(tmp_path, {n: text.replace('"starting an etcd server"', forged) for n, text in texts.items()})
    assert (result.imported.version, list(result.ops[0].value["groups"])) == ("3.4.1", ["a Valid", "b Valid"])


def test_import_logs_is_a_name_of_the_package() -> None:
    assert onethrone.import_logs is api.import_logs  # type: ignore[attr-defined]
