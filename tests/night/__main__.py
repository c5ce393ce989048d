"""Nights with places that fail in every way, compared with what was written down beforehand (`tests.night.table`).

    python -m tests.night --runs 200
    python -m tests.night --only frozen,full --runs 30

1.  A campaign whose places are all broken before it begins, but one, is refused, with a line for each.
2.  A campaign of the healthy place alone is valid.
3.  Campaigns of some ways of failing at a time, beside the healthy place, are unknown.  They are repeated until there
    were as many runs as were asked for, and each way had its turn.

After each campaign, its exit code, terminal, summary.json, junit.xml and report.html have to agree.  At the end no
process, mount, namespace or folder is left.  It prints a table, keeps it in `<results>/night.md`, and exits with 0 if
everything ended as it should, else with 1.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from xml.etree import ElementTree as ET

from onethrone.harness.campaign import journal
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.host_run import run_folder
from onethrone.harness.common import signals
from onethrone.harness.runs import consent
from tests.night.lab_place import ONETHRONE, LabPlace, in_namespaces, words_of, write_config
from tests.night.table import LEASE_S, WAYS, Broken, Hit, SeenRun, Way, deviations

PLAN = """
name = "night"
length = "{length}s"
lease_s = {lease}
report_s = 10.0
[hosts]
ensembles = {ensembles}
ssh_config = "ssh_config"
[simulator]
processes = 0
[mixes]
short = ["partition", "kill", "stop", "pause"]
[[settings]]
servers = [3]
on = ["hosts"]
[settings.system.onethrone]
tick_ms = 200
max_notification_interval_ms = 500
[time]
limit_s = 20.0        # the least that a plan may have
start_s = 20.0
collect_s = 20.0
[canary]
every = 1000
[budget]
free_mb = 10.0
"""
POLL_S = 0.2
TAIL_S = 240.0
"""A campaign may go on for so long after its length: the last runs, and the report."""


class Night:
    """One campaign with these places, from its plan to the comparison."""

    def __init__(self, base: Path, results: Path, ways: Sequence[Way], length_s: float) -> None:
        self.base, self.results, self.ways = base, results, ways
        self.broken = {way.name: Broken() for way in ways}
        self.runs: list[SeenRun] = []
        self.problems: list[str] = []
        self.places: dict[str, LabPlace] = {}
        self.length_s = length_s
        self.code = -1
        self.breaking: list[threading.Thread] = []

    @contextlib.contextmanager
    def up(self) -> Iterator[None]:
        try:
            for way in self.ways:
                self.places[way.name] = LabPlace(self.base, way.name)
            write_config(self.base, *self.places.values())
            for way in self.ways:
                if way.prepares:
                    way.prepares(self.places[way.name])
            yield
        finally:
            namespaces = {ns for place in self.places.values() for ns in place.namespaces.values()}
            with signals.handled(
                signals.TERMINATING, lambda number, frame: None
            ):  # a second Ctrl-C must not leave hosts
                for place in self.places.values():
                    place.down()
            self.problems += left_behind(self.base, namespaces)

    def plan(self) -> Path:
        path = self.base / "night.toml"
        ensembles = json.dumps([place.ensemble for place in self.places.values()])
        path.write_text(PLAN.format(length=f"{self.length_s:g}", lease=LEASE_S, ensembles=ensembles))
        return path

    # ---- a campaign that is refused --------------------------------------------------------------------------------

    def refused(self) -> None:
        """Breaks each place, and expects to be refused with a line for each."""
        hit = Hit(Path("/nonexistent"), 1 << 30)
        for way in self.ways:
            if way.refused and way.breaks:
                way.breaks(self.places[way.name], hit)
        words = [*ONETHRONE, "campaign", str(self.plan()), consent.OPTION, "--results", str(self.base / "refused")]
        ended = subprocess.run(words, capture_output=True, text=True, timeout=600, check=False)
        self.code = ended.returncode
        (self.results / "refused.txt").write_text(ended.stderr)
        if ended.returncode != 254:
            self.problems.append(f"exit code {ended.returncode}, and not 254: {ended.stderr[-2000:]}")
        if (self.base / "refused").exists():
            self.problems.append("a campaign that was refused left a folder")
        for way in self.ways:
            lines = [line for line in ended.stderr.splitlines() if f" {self.places[way.name].ensemble}: " in line]
            if not way.refused and lines:
                self.problems.append(f"{way.name} is fine, and is accused: {lines}")
            elif way.refused and not contains(way.refused, lines):
                self.problems.append(f"{way.name}: no line says {way.refused!r}: {lines}")

    # ---- a campaign that goes through the night --------------------------------------------------------------------

    def carry_out(self) -> None:
        """Begins the campaign, breaks and mends its places when it is time, and compares."""
        words = [*ONETHRONE, "campaign", str(self.plan()), consent.OPTION, "--results", str(self.results)]
        begun = time.monotonic()
        terminal = self.base / "terminal"
        with terminal.open("wb") as out, (self.base / "log").open("wb") as log:
            process = subprocess.Popen(words, stdout=out, stderr=log, start_new_session=True)
        try:
            while process.poll() is None:
                time.sleep(POLL_S)
                folder = self.folder()
                if folder is not None:
                    self.look(folder)
                if time.monotonic() - begun > self.length_s + TAIL_S:
                    self.problems.append("the campaign did not end")
                    break
        finally:
            if process.poll() is None:
                process.send_signal(signal.SIGINT)
                process.wait(TAIL_S)
        for thread in self.breaking:
            thread.join()
        self.code = process.returncode
        folder = self.folder()
        if folder is None:
            self.problems.append(f"there is no campaign: {(self.base / 'log').read_text()[-2000:]}")
            return
        self.look(folder)
        shutil.copy(self.base / "log", folder / "terminal.log")
        for way in self.ways:
            mine = [run for run in self.runs if run.place == self.places[way.name].ensemble]
            self.problems += [f"{way.name}: {what}" for what in deviations(way, mine, self.broken[way.name])]
        self.problems += self.disagreements(folder, terminal.read_text())
        self.problems += self.hosts_as_found()

    def folder(self) -> Path | None:
        latest = self.results / "latest"
        return latest.resolve() if latest.exists() else None

    def look(self, folder: Path) -> None:
        self.runs = read_runs(folder)
        for way in self.ways:
            broken, place = self.broken[way.name], self.places[way.name]
            mine = [run for run in self.runs if run.place == place.ensemble]
            if way.breaks and not broken.at:
                hit = self.hit(folder, way, mine)
                if hit is not None:
                    broken.at = time.time()
                    thread = threading.Thread(target=self.break_, args=(way, hit))
                    self.breaking.append(thread)
                    thread.start()
            elif (
                way.mends
                and broken.by
                and not broken.mended_at
                and any(run.begun > broken.by and run.word for run in mine)
            ):
                way.mends(place)
                broken.mended_at = time.time()

    def break_(self, way: Way, hit: Hit) -> None:
        """Beside the others: to stop a process and let it go on takes a while."""
        assert way.breaks is not None
        broken = self.broken[way.name]
        try:
            way.breaks(self.places[way.name], hit)
        except (OSError, subprocess.SubprocessError) as error:
            self.problems.append(f"{way.name}: it could not be broken: {error}")
        broken.by = time.time()
        if way.between:
            broken.at = broken.by

    def hit(self, folder: Path, way: Way, runs: Sequence[SeenRun]) -> Hit | None:
        """The run that is to be under way when the place breaks, once it is there."""
        under_way = [run for run in runs if run.begun and not run.ended and (not run.canary or way.at_once)]
        if not under_way:
            return None
        (run,) = under_way
        if way.at_once:
            return Hit(folder, run.pid)
        if not any(other.word == "valid" and not other.canary for other in runs):
            return None
        where = run_folder(folder / "runs" / run.id)
        if where is None or not (where / "history.jsonl").exists():
            return None
        if b'"f":"phase","value":{"phase":"storm"' not in (where / "history.jsonl").read_bytes():
            return None
        return Hit(where, run.pid)

    # ---- what the campaign says ------------------------------------------------------------------------------------

    def disagreements(self, folder: Path, terminal: str) -> list[str]:
        """Where the outputs of the campaign do not say the same, or not what they should."""
        found = []
        repeated = {run.repeats for run in self.runs if run.word not in ("", "cut")}
        counted = [run for run in self.runs if run.word and run.id not in repeated]
        valid = not any(way.breaks for way in self.ways) or all(run.word != "unknown" for run in counted)
        should = (0, True, "valid", None) if valid else (2, "unknown", "unknown", "error")
        said = json.loads((folder / "summary.json").read_bytes())
        cases = list(ET.parse(folder / "junit.xml").getroot().iter("testcase"))
        page = (folder / "report.html").read_text()
        title = page.partition("<title>")[2].partition(" ")[0]
        shown = (self.code, said["valid"], title, next((child.tag for child in cases[0]), None))
        if shown != should:
            found.append(f"exit code, summary.json, title, junit.xml are {shown}, and not {should}: {said['summary']}")
        if not terminal.startswith(said["summary"]):
            found.append(f"the terminal says {terminal[:200]!r}, and summary.json {said['summary']!r}")
        ours = [run for run in counted if not run.canary]
        for word in ("valid", "invalid", "unknown", "cut"):
            count = sum(run.word == word for run in ours)
            if said["runs"]["hosts"][word] != count:
                found.append(f"summary.json counts {said['runs']['hosts'][word]} {word} runs, the journal {count}")
        if said["harness_failed"] != sum(run.harness for run in counted):
            found.append(f"summary.json: harness_failed is {said['harness_failed']}")
        tags = {case.get("name", "")[:6]: next((child.tag for child in case), None) for case in cases}
        for run in ours:
            tag = {"valid": None, "invalid": "failure", "unknown": "error", "cut": "skipped"}[run.word]
            if tags.get(run.id, "absent") != tag:
                found.append(f"junit.xml: {run.id} is {tags.get(run.id, 'absent')}, and not {tag}")
            if run.id not in page:
                found.append(f"report.html: {run.id} is not there")
        for way in self.ways:
            accused = f"the ensemble {self.places[way.name].ensemble} gave no run"
            if any(doubt.startswith(accused) for doubt in said["doubts"]) != way.at_once:
                found.append(f"doubts: {'no ' if way.at_once else ''}{accused!r}: {said['doubts']}")
        return found

    def hosts_as_found(self) -> list[str]:
        """What runs left on hosts that are up: no process of ours, after two leases."""
        until = time.monotonic() + 2 * LEASE_S + 20
        left = {"?"}
        while left and time.monotonic() < until:
            time.sleep(POLL_S)
            left = {
                f"{place.name} {host}: {words_of(pid).strip()[:120]}"
                for place in self.places.values()
                for host in place.namespaces
                for pid in place.processes(host)
                if ".pyz" in words_of(pid)
            }
        return [f"left on a host: {one}" for one in sorted(left)]


def contains(pattern: str, lines: Sequence[str]) -> bool:
    return any(re.search(pattern, line) for line in lines)


def read_runs(folder: Path) -> list[SeenRun]:
    """The runs on hosts of a campaign, as far as it is."""
    runs: dict[str, SeenRun] = {}
    for entry in journal.read(folder):
        if entry["what"] == "plan" and entry["job"]["kind"] == "hosts":
            job = entry["job"]
            runs[job["id"]] = SeenRun(job["id"], job["place"], job.get("canary", False), repeats=job.get("repeats", ""))
        run = runs.get(entry.get("id", ""))
        if run is None:
            continue
        if entry["what"] == "begin":
            run.begun, run.pid = entry["at"], entry["pid"]
        elif entry["what"] == "end":
            run.ended, run.code = entry["at"], entry["code"]
        elif entry["what"] == "count":
            runs_of = entry["runs"]
            run.word = next(word for word in ("invalid", "unknown", "cut", "valid") if runs_of.get(word))
            run.harness = bool(runs_of.get("harness"))
            found = outcomes.load(folder / "runs" / run.id)
            if found is not None:
                run.why = "; ".join(trouble.why for trouble in (*found.harness, *found.unknowns)) or found.summary
    return list(runs.values())


def left_behind(base: Path, namespaces: set[str]) -> list[str]:
    """Processes, mounts, namespaces and folders of a night whose labs were removed."""
    until = time.monotonic() + 20
    while (left := list(_left(base, namespaces))) and time.monotonic() < until:
        time.sleep(POLL_S)
    return left


def _left(base: Path, namespaces: set[str]) -> Iterator[str]:
    for pid in in_namespaces(namespaces):
        yield f"left: process {pid} in a host's namespace: {words_of(pid)}"
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and f"{base}/labs/" in words_of(int(entry.name)):
            yield f"left: process {entry.name}: {words_of(int(entry.name))}"
    for line in Path("/proc/self/mounts").read_text().splitlines():
        if str(base) in line:
            yield f"left: mount {line}"
    for folder in (base / "labs").glob("*"):
        yield f"left: folder {folder}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=200, help="Repeat nights until there were this many runs.")
    parser.add_argument("--at-once", type=int, default=4, help="Ways of failing in one campaign, beside the healthy.")
    parser.add_argument("--length", type=float, default=420.0, help="Seconds of one campaign.")
    parser.add_argument("--only", default="", help="These ways of failing alone, with commas between.")
    parser.add_argument("--results", type=Path, default=Path("build/night"), help="Where campaigns are kept.")
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # hosts are removed then, too
    signal.signal(signal.SIGINT, signal.default_int_handler)
    chosen = [way for way in WAYS if not given.only or way.name in given.only.split(",")]
    return Nights(given.results.resolve(), given.length).all(chosen, given.runs, given.at_once)


class Nights:
    """All campaigns, and the table of what they ended as."""

    def __init__(self, results: Path, length_s: float) -> None:
        self.results, self.length_s = results, length_s
        self.lines = ["| campaign | place | runs | problems | how they ended |", "|---|---|---|---|---|"]
        self.problems = 0
        self.counted = 0
        results.mkdir(parents=True, exist_ok=True)

    def all(self, ways: Sequence[Way], runs: int, at_once: int) -> int:
        healthy = WAYS[0]
        refusable = [way for way in ways if way.refused]
        broken = [way for way in ways if way.breaks]
        groups = [broken[at : at + at_once] for at in range(0, len(broken), at_once)]
        if refusable:
            self.one("refused", [healthy, *refusable], Night.refused)
        if healthy in ways:
            self.one("well", [healthy], Night.carry_out)
        turn = 0
        before = -1
        while groups and (turn < len(groups) or before < self.counted < runs):  # a night without a run: so is the next
            before = self.counted
            self.one(f"night {turn + 1}", [healthy, *groups[turn % len(groups)]], Night.carry_out)
            turn += 1
        print(f"{self.counted} runs, {self.problems} problems; {self.results}/night.md")
        return 1 if self.problems else 0

    def one(self, name: str, ways: Sequence[Way], do: Callable[[Night], None]) -> None:
        results = self.results / f"{name.replace(' ', '-')}-{time.strftime('%H%M%S')}"
        results.mkdir()
        base = Path(tempfile.mkdtemp(prefix="onethrone-night-", dir="/var/tmp"))
        night = Night(base, results, ways, self.length_s)
        try:
            with night.up():
                do(night)
        finally:
            shutil.rmtree(base)
        runs = [run for run in night.runs if run.word]
        self.counted += len(runs)
        self.problems += len(night.problems)
        for way in ways:
            mine = [run for run in runs if run.place == night.places[way.name].ensemble]
            ended = ", ".join(f"{run.id}{'c' if run.canary else ''} {run.code} {run.word}" for run in mine)
            other = [what for what in night.problems if what.startswith(f"{way.name}:")]
            self.lines.append(f"| {name} | {way.name} | {len(mine)} | {len(other)} | {ended or 'refused'} |")
        self.lines += [f"| {name} | exit code {night.code} | {len(runs)} | {len(night.problems)} problems | |"]
        print("\n".join([f"{name}: exit code {night.code}, {len(runs)} runs", *night.problems]), flush=True)
        (self.results / "night.md").write_text("\n".join(self.lines) + "\n")


if __name__ == "__main__":
    sys.exit(main())
