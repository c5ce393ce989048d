"""Makes the pack of a run, without its secrets, and says what was left out.

A run without secrets is packed as it is, apart from the markers for its uploads.  Otherwise all of it is masked in a
temporary copy.  The report holds compressed and shortened text, so it is not masked but built again from that copy.
"""

from __future__ import annotations

import contextlib
import gzip
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from onethrone.checker.history import FILE_NAMES, HistoryError
from onethrone.checker.model.schema import InvalidValue
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.plan import supplies
from onethrone.harness.plan.left_out import Item
from onethrone.harness.report.outputs.page import report_run
from onethrone.harness.reproduce.pack import evidence
from onethrone.harness.reproduce.pack.evidence import EvidenceMask
from onethrone.harness.reproduce.pack.inputs import Inputs
from onethrone.harness.results import packed_run, run_op
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.systems import registry
from onethrone.harness.util import secret_detection
from onethrone.harness.util.filesystem import files, private_files
from onethrone.harness.util.terminal.progress import working

HISTORY, REPORT = "history.jsonl", "report.html"


@dataclass
class Pack:
    """A written archive, with what its sender needs to know about it.

    Attributes:
        needed: The files and secrets that the receiver has to supply.
        origins: Maps each needed file to its path on the sender's machine.
        omitted: The names of other files that were left out because they may contain secrets. No rerun needs them.
        masked: The names of all secrets that were found.
        common: The names of the secrets whose values are too common to be masked everywhere.
    """

    path: Path = Path()
    needed: list[Item] = field(default_factory=list)
    origins: Mapping[Item, Path] = field(default_factory=dict)
    omitted: list[str] = field(default_factory=list)
    masked: list[str] = field(default_factory=list)
    common: list[str] = field(default_factory=list)


def pack(run: Path, out: Path | None = None) -> Pack:
    """Writes a run as a zip file without its secrets, to `out` or under a default name. Raises UsageError."""
    folder, result = packed_run.run_folder(run), Pack()
    run_op.run_of(folder)  # raises PluginError if a plug-in is missing, whose secrets nobody else would find
    with files.temporary_folder() as scratch:
        # The commands in a new report name this folder, so it is called what the receiver's will be.
        copy = scratch / packed_run.folder_of(out or Path(packed_run.name_of(folder))).name
        try:
            paths = _without_secrets(folder, copy, result)
        except OSError as error:
            raise UsageError(f"cannot pack the run: {error.strerror}", where=str(error.filename or run)) from None
        result.path = packed_run.pack(folder, out, paths)
    return result


def _without_secrets(folder: Path, copy: Path, result: Pack) -> dict[str, Path]:
    """Removes the secrets from the run in `folder`, and returns the files to pack by their names in the archive.

    Changed files are written below `copy`. What was masked or left out is recorded in `result`.
    """
    paths = {name: path for name, path in packed_run.files_of(folder).items() if supplies.FOLDER_PREFIX not in name}
    inputs = Inputs(paths, _uploaded(folder))
    inputs.mark_files()
    inputs.mark_named_secrets()
    recorded = {name: path for name, path in paths.items() if name not in inputs and name not in inputs.dropped}
    result.omitted = [name for name, path in recorded.items() if _is_stray_secret(path)]
    recorded = {name: path for name, path in recorded.items() if name not in result.omitted}

    in_inputs = {value: item.name for value, item in inputs.secrets.items()}
    whole = _secrets_in(folder, recorded) | inputs.in_files | in_inputs
    names = {part: name for value, name in whole.items() for part in _parts_of(value)} | whole
    common = evidence.common_secrets(names, folder, [*paths, *map(str, inputs.origins.values())], inputs.text())
    inputs.mark_repeated_secrets({value: name for value, name in names.items() if value not in common})
    result.needed, result.origins = inputs.items(), inputs.origins
    result.masked = sorted(set(names.values()))
    result.common = sorted({name for value, name in whole.items() if value in common})

    for name, content in inputs.contents():
        _new_file(copy, name).write_bytes(content)
    if names:
        with working("masking secrets"):
            result.omitted += _copy_masked(folder, recorded, copy, EvidenceMask(names, common))
    written = {str(path.relative_to(copy)): path for path in copy.rglob("*") if path.is_file()}
    return written if names else recorded | written


def _uploaded(folder: Path) -> list[str]:
    """Returns the local paths of the programs that the run uploaded, according to its history."""
    programs = run_op.fields_of(folder).get("programs")
    if not isinstance(programs, list):
        return []
    origins = [program.get("origin") for program in programs if isinstance(program, dict)]
    return [origin for origin in origins if isinstance(origin, str) and os.path.isabs(origin)]


def _is_log(path: Path) -> bool:
    """Returns True if the file's suffix is that of a log, a JSON Lines file or an HTML report."""
    return ".log" in path.suffixes or path.suffix in (".out", ".err", ".jsonl", ".html")


def _is_stray_secret(path: Path) -> bool:
    """Returns True if a file that is not a log or a result looks like a secret, such as a key from a data directory."""
    is_ours = _is_log(path) or path.name in ("results.json", "schedule.json")
    return not is_ours and path.stat().st_size > 0 and private_files.may_be_secret(path)


def _secrets_in(folder: Path, recorded: Mapping[str, Path]) -> dict[str, str]:
    """Finds private keys in the logs and secrets in the recorded settings, and maps each value to its name.

    The inputs may not contain these secrets. For example, attached servers report their own settings.
    """
    names = {
        line: "private_key"
        for path in recorded.values()
        if _is_log(path) and path.suffix not in (".jsonl", ".html")
        for line in evidence.logged_keys(path)
    }
    settings = run_op.fields_of(folder).get("settings")
    if not isinstance(settings, dict):
        return names
    for name, value in settings.items():
        if isinstance(value, str) and value not in registry.names():  # our own stores use such a word as their token
            whole = {value: name} if secret_detection.is_secret(name, value) else {}
            names |= whole or {found.value: found.name for found in secret_detection.find(value)}
    return names


def _parts_of(value: str) -> list[str]:
    """Returns the parts of a secret that a server may log separately, such as the password in a login."""
    if "PRIVATE KEY" in value:
        return list(secret_detection.key_lines(value))
    return list(secret_detection.to_mask({"secret": value}).get("secret", ()))


def _new_file(copy: Path, name: str) -> Path:
    """Returns the path `copy / name`, after creating its parent folders."""
    (copy / name).parent.mkdir(parents=True, exist_ok=True)
    return copy / name


def _copy_masked(folder: Path, recorded: Mapping[str, Path], copy: Path, mask: EvidenceMask) -> list[str]:
    """Copies the `recorded` files into `copy` with their secrets masked, and rebuilds the report there.

    Returns the names of the files that were skipped because they cannot be searched. Raises UsageError if masking would
    change the verdict.
    """
    verdict, omitted = _verdict(folder), []
    for name, path in recorded.items():
        if name == REPORT:
            continue
        if name in FILE_NAMES and name.endswith(".gz") and verdict and HISTORY not in recorded:
            with gzip.open(path) as lines, _new_file(copy, HISTORY).open("wb") as target:
                mask.copy_json(lines, target)
        elif evidence.is_opaque(path):
            omitted.append(name)
        elif path.suffix in (".json", ".jsonl"):
            with files.open_file(path, buffering=-1) as source, _new_file(copy, name).open("wb") as target:
                mask.copy_json(source if path.suffix == ".jsonl" else [source.read()], target)
        else:
            mask.copy_log(path, _new_file(copy, name))
    masked_verdict = _verdict(copy)
    if _outcome(masked_verdict) != _outcome(verdict):
        raise UsageError(
            "masking the secrets would change this run's verdict, because one of the secret values also appears as "
            "data in the history",
            where=str(folder),
            remedy="Repeat the run with a long random value for each secret, and pack the new run.",
        )
    if masked_verdict and REPORT in recorded:
        with contextlib.chdir(copy.parent):
            report_run(Path(copy.name), masked_verdict)
    return omitted


def _verdict(folder: Path) -> Verdict | None:
    """Checks a run again, and returns its verdict. Returns None for a corrupt history, which can still be packed."""
    try:
        return recheck(folder)
    except (HistoryError, InvalidValue):
        return None


def _outcome(verdict: Verdict | None) -> object:
    """Returns the parts of a verdict that masking must not change: the overall result and that of each guarantee."""
    return verdict and (verdict.outcome, [(result.name, result.status) for result in verdict.results])
