"""Replays a run: all its servers' journals, and then the verdict.

Each server is replayed on its own (`harness.replay.server`), and compared with its host's `events.jsonl` and with the
history.  If all of them match, the history is checked again with the replayed transitions instead of the recorded ones.
So a violation is reproduced exactly, or the difference is reported.  Only the run's folder is needed.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.guarantees.custom import CustomGuarantees
from onethrone.checker.history import JSON_ERRORS, History, HistoryError, Op, describe_json_error, read
from onethrone.checker.loading import load
from onethrone.checker.text.plural import plural
from onethrone.checker.verdict import Verdict, check, check_table
from onethrone.harness import UsageError
from onethrone.harness.replay.server import JOURNAL, Difference, RecordedTransitions, ServerReplay, replay_host
from onethrone.harness.results.rerun import rerun_command
from onethrone.harness.systems.bug_names import check_bug
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.terminal.printing import Row, colored, with_rows
from onethrone.harness.util.terminal.progress import working
from onethrone.node.agent.version import code_version

EVENTS = "events.jsonl"


@dataclass
class Replay:
    """The result of replaying a run."""

    run: Path
    servers: list[ServerReplay]
    missing: list[str]
    """Hosts of the ensemble whose journal is not there."""
    notes: list[str]
    without: dict[str, str] = field(default_factory=dict)
    """The hosts of a mixed ensemble whose system writes no journal, each with the name of that system."""
    verdict: Verdict | None = None
    """The verdict on the replayed transitions; None if a server differed, or there is no history."""
    verdict_same: bool | None = None
    """Whether the recorded transitions give the same verdict, violation by violation; None if it was not made."""

    @property
    def differences(self) -> list[Difference]:
        """The first difference of each server whose replay differs from the recording."""
        return [server.difference for server in self.servers if server.difference]

    @property
    def damaged(self) -> list[str]:
        """An error message for each journal that is corrupt."""
        return [server.damage for server in self.servers if server.damage]

    @property
    def same(self) -> bool:
        """Whether all servers replayed as recorded, no journal is corrupt, and the verdict did not change."""
        return not self.differences and not self.damaged and self.verdict_same is not False

    def text(self, *, verbose: bool = False) -> str:
        """Returns the report for a terminal: the earliest difference (each server's if `verbose`), then the result."""
        unreplayed = [f"{host}: its journal is missing" for host in self.missing]
        unreplayed += [f"{host}: {name} does not write a journal" for host, name in self.without.items()]
        rows: list[Row] = [
            ("Servers", map(_describe_server, self.servers) if verbose else ()),
            ("Corrupted", self.damaged),
            ("Verdict", self._describe_second_check(verbose)),
            ("Not tested", unreplayed),
            ("Notes", [*self.notes, *(note for server in self.servers for note in server.notes)]),
        ]
        summary = colored(self._summary(), "unknown" if self.same and self.missing else self.same)
        ending = with_rows(summary, rows)
        shown = sorted(self.differences, key=lambda difference: difference.time_s or 0.0)
        if not verbose:
            shown = shown[:1]
        return "\n\n".join([*("\n".join(difference.lines()) for difference in shown), ending])

    def _describe_second_check(self, verbose: bool) -> list[str]:
        """Returns lines that compare the replayed verdict with the recorded one, or none if it was not checked."""
        if self.verdict is None:
            return []
        violations = f", with {plural(len(self.verdict.violations), 'violation')}" if self.verdict.violations else ""
        word = "passed with warnings" if self.verdict.outcome == "warnings" else self.verdict.outcome
        same = "DIFFERENT from the recorded run" if self.verdict_same is False else "same as the recorded run"
        return [f"{same}: {word}{violations}", self.verdict.summary if verbose else ""]

    def _summary(self) -> str:
        """Returns one sentence that says whether the replay matches, differs, or hit a corrupt journal."""
        servers = plural(len(self.servers), "server")
        if self.differences:
            return f"The replay differs: {len(self.differences)} of {servers} did not behave as recorded."
        if self.damaged:
            return f"The replay failed: corruption in {len(self.damaged)} of {plural(len(self.servers), 'journal')}."
        inputs, effects = sum(s.inputs for s in self.servers), sum(s.effects for s in self.servers)
        transitions = sum(server.transitions for server in self.servers)
        return (
            f"The replay matches: {plural(inputs, 'input')} produced the same {plural(effects, 'effect')} and "
            f"{plural(transitions, 'state transition')} on {servers}."
        )

    def to_json(self) -> dict[str, Any]:
        """Returns the result as JSON-compatible data, with an entry for each server."""
        return {
            "same": self.same,
            "run": str(self.run),
            "servers": [
                {
                    "host": server.host,
                    "same": server.same,
                    "inputs": server.inputs,
                    "starts": server.starts,
                    "effects": server.effects,
                    "transitions": server.transitions,
                    "cut_short": server.cut_short,
                    "damage": server.damage or None,
                    "difference": vars(server.difference) if server.difference else None,
                    "notes": server.notes,
                }
                for server in self.servers
            ],
            "missing": self.missing,
            "without": self.without,
            "verdict": None if self.verdict is None else self.verdict.valid,
            "summary": None if self.verdict is None else self.verdict.summary,
            "verdict_same": self.verdict_same,
            "notes": self.notes,
        }


def _describe_server(server: ServerReplay) -> str:
    """Returns a line that says whether a server's replay matches, with its counts of inputs and effects."""
    parts = {"input": server.inputs, "start": server.starts, "transition": server.transitions, "effect": server.effects}
    counts = ", ".join(plural(count, noun) for noun, count in parts.items())
    if server.same:
        status = "matches"
    elif server.damage:
        status = "CORRUPTED"
    else:
        status = "DIFFERENT"
    line = f"{server.host}: {status}: {counts}"
    if server.cut_short:
        line += f"; {plural(server.cut_short, 'transition was', 'transitions were')} not recorded because of a crash"
    return line


def replay_run(
    run: Path, only: str | None = None, bug: str | None = None, guarantees: CustomGuarantees | None = None
) -> Replay:
    """Replays the journals of a run, or of the host `only`, and compares them with the recording. Raises UsageError.

    `bug` replaces the run's planted bug ("" for none). If the whole run matches with its own bug, the guarantees are
    checked again on the replayed transitions.
    """
    hosts = journals(run, only)
    history, ensemble, states, complete, notes = read_history(run)
    silent = [host for host in ensemble if host not in hosts] if only is None else []
    systems = {host: about["system"] for host, about in ensemble.items() if about.get("system")}
    journaling = {systems.get(host) for host in hosts}
    without = {host: systems[host] for host in silent if systems.get(host) not in {None, *journaling}}
    servers = []
    with working("replaying") as work:
        work.total = len(hosts)
        for host in hosts:
            records = []
            events = _read_transitions(run / host / EVENTS)
            if events is not None:
                records.append(RecordedTransitions(f"{host}/{EVENTS}", [(value, None) for value in events]))
            if history is not None:
                records.append(RecordedTransitions("history.jsonl", states.get(host, []), holes=not complete))
            servers.append(replay_host(run, host, records, bug))
            work.count(1)
    replay = Replay(run, servers, [host for host in silent if host not in without], notes, without)
    if others := set().union(*(server.codes for server in servers)) - {code_version(), ""}:
        replay.notes.append(
            f"the run used a different version of the server ({', '.join(sorted(others))}) "
            f"than this replay ({code_version()})"
        )
    if history is not None and replay.same and only is None and bug is None and not replay.missing:
        _check_again(replay, history, guarantees)
    return replay


def journals(run: Path, only: str | None = None) -> list[str]:
    """Returns the hosts of a run that have a journal, in numeric order, or just `only`. Raises UsageError if there is
    none.
    """
    if not run.is_dir():
        raise UsageError(f"{run}: no such folder", remedy="Pass the folder of a run, such as results/latest.")
    hosts = sorted((path.parent.name for path in run.glob(f"*/{JOURNAL}")), key=lambda name: (len(name), name))
    if not hosts:
        raise UsageError(
            f"{run}: no host folder contains a {JOURNAL}, so there is nothing to replay",
            remedy="Only runs of the built-in server can be replayed, because other systems do not write a journal."
            + (f" To rerun the same faults, use `{rerun_command(run)}`." if (run / "schedule.json").is_file() else ""),
        )
    if only is not None and only not in hosts:
        raise UsageError(f"--server {only}: {run} has no journal for this server; choose from: {', '.join(hosts)}")
    return hosts if only is None else [only]


States = dict[str, list[tuple[Any, Op | None]]]


def read_history(run: Path) -> tuple[History | None, dict[str, dict[str, Any]], States, bool, list[str]]:
    """Reads what a replay needs from a run's history. Raises UsageError if the history is empty or malformed.

    Returns:
        The history (None if the run has none), the description of each host, each host's `state` values with their ops,
        whether the history has all events, and notes for the user.
    """
    if not (run / "history.jsonl").exists():
        return None, {}, {}, False, ["the run has no history, so times are unknown and no guarantees are checked"]
    history = read(run)
    ensemble: dict[str, dict[str, Any]] = {}
    states: States = {}
    complete = has_ops = False
    try:
        for op in history:
            has_ops = True
            if op.f == "state" and isinstance(op.process, str):
                if not isinstance(op.value, dict):
                    raise HistoryError(history.path, history.line_of(op.index), "the value of 'state' is not an object")
                states.setdefault(op.process, []).append((op.value, op))
            elif op.f == "run":
                ensemble = _objects_in_field(op.value, "ensemble")
                if invalid := [host for host, about in ensemble.items() if not isinstance(about.get("sid", 0), int)]:
                    raise HistoryError(
                        history.path, history.line_of(op.index), f"the sid of {invalid[0]} is not a number"
                    )
            elif op.f == "end":
                streams = _objects_in_field(op.value, "streams")
                complete = all(stream.get("sent") == stream.get("received") for stream in streams.values())
    except HistoryError as error:
        raise UsageError(str(error)) from None
    if not has_ops:  # with nothing to compare against, any replay would seem to match
        raise UsageError(
            "the history is empty",
            where=str(history.path),
            remedy="Restore the run's history, or delete the file to replay only the journals.",
        )
    return history, ensemble, states, complete and not history.missing, list(history.notes)


def _objects_in_field(value: Any, name: str) -> dict[str, dict[str, Any]]:
    """Returns the entries of `value[name]` that are JSON objects. The checker rejects other entries later."""
    objects = value.get(name) if isinstance(value, dict) else None
    if not isinstance(objects, dict):
        return {}
    return {key: about for key, about in objects.items() if isinstance(about, dict)}


def _read_transitions(path: Path) -> list[Any] | None:
    """Returns the state transitions in a host's events file, or None if it is missing. Raises UsageError."""
    if not path.exists():
        return None
    states = []
    try:
        file = files.open_file(path, buffering=-1)
    except OSError as error:
        raise UsageError(f"{path}: cannot be read: {error.strerror}") from None
    with file:
        for number, line in enumerate(file, 1):
            try:
                event = json.loads(line)
                if event["f"] == "state":
                    states.append(dict(event["value"]))
            except (*JSON_ERRORS, KeyError, TypeError) as error:
                if not line.endswith(b"\n"):
                    break  # a crash truncated the last line
                reason = describe_json_error(error) if isinstance(error, JSON_ERRORS) else "'f' or 'value' is missing"
                raise UsageError(f"{path}:{number}: invalid event: {reason}") from None
    return states


def _check_again(replay: Replay, history: History, guarantees: CustomGuarantees | None) -> None:
    """Checks the history with the replayed transitions, and stores in `replay` the verdict and whether it changed."""
    try:
        recorded_verdict = check(history.path, guarantees=guarantees)
    except HistoryError as error:
        raise UsageError(str(error), remedy="Restore the run's history, or delete the file.") from None
    repeated = {index: value for server in replay.servers for index, value in server.repeated.items()}
    ops = (msgspec.structs.replace(op, value=repeated.get(op.index, op.value)) for op in history)
    replay.verdict = check_table(load(ops), history.path, history, guarantees)
    replay.verdict_same = replay.verdict.to_dict()["results"] == recorded_verdict.to_dict()["results"]


def parse_bug(name: str | None) -> str | None:
    """Validates the value of `--bug`, and returns the bug's name, "" for "none", or None if not given. Raises
    UsageError.
    """
    if name is not None:
        name = check_bug(name, "none")
    return "" if name == "none" else name
