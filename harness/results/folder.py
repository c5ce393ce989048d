"""A run's folder: `results/<name>/<UTC time>/`, and the links that lead to it.

    plan.toml  schedule.json  history.jsonl  results.json  report.html  controller.log  log-index.jsonl  <host>/...

`results/<name>/latest` leads to the newest folder of that name, and `results/current` to the one that is in progress.
`results/latest` leads to the newest run or campaign, so `check` and `report` always accept it.  A link is replaced by
renaming a new one over it, so a reader never finds it missing.  Anything else of that name is left alone.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from onethrone.harness import Message, Option, UsageError
from onethrone.harness.common import files, provenance
from onethrone.harness.common.embedding import notify

STAMP = "%Y%m%dT%H%M%SZ"
"""The name of a run's folder: when it was made."""

FAILURES = "failures"
"""In a campaign's folder: that of the follow-ups of each failure."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
_STAMPED = re.compile(r"(?:^|/)\d{8}T\d{6}Z(?:-\d+)?$")
_MAX_RUNS_PER_SECOND = 1000


@dataclass(frozen=True)
class RunFolder:
    """The paths of one run."""

    path: Path
    results: Path
    linked: bool = True
    """Whether `results` is a folder of results, in which links may be made."""

    @property
    def plan(self) -> Path:
        return self.path / "plan.toml"

    @property
    def schedule(self) -> Path:
        return self.path / "schedule.json"

    @property
    def history(self) -> Path:
        return self.path / "history.jsonl"

    @property
    def verdict(self) -> Path:
        return self.path / "results.json"

    @property
    def report(self) -> Path:
        return self.path / "report.html"

    @property
    def log(self) -> Path:
        return self.path / "controller.log"

    def host(self, name: str) -> Path:
        folder = self.path / name
        folder.mkdir(exist_ok=True)
        return folder

    def service(self, name: str) -> Path:
        """The folder for the logs of a service, which is created."""
        folder = self.path / "services" / name
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    def begin(self) -> None:
        """Let `current` and both `latest` links lead here."""
        _link(self.results / "current", self.path)
        self.link_as_latest()
        self.link_by_name()

    @contextlib.contextmanager
    def in_progress(self, *, has_verdict: bool = True) -> Iterator[None]:
        """`begin` before the block and `end` after it; an error of the block names this folder.

        A folder that is neither a run nor a campaign (`has_verdict` False) leaves `results/latest` where it is.
        """
        if self.linked and has_verdict:
            self.begin()
        elif self.linked:
            _link(self.results / "current", self.path)
            self.link_by_name()
        try:
            with named_in_errors(self.path):
                yield
        finally:
            self.end()

    def link_by_name(self) -> None:
        """Let `results/<name>/latest` lead here."""
        _link(self.path.parent / "latest", self.path)

    def link_as_latest(self) -> None:
        """Let `results/latest` lead here."""
        _link(self.results / "latest", self.path)

    def discard(self) -> None:
        """Leave nothing of a run that was refused before it began; other runs stay."""
        shutil.rmtree(self.path, ignore_errors=True)
        with contextlib.suppress(OSError):  # they hold other runs, or something else
            self.path.parent.rmdir()
            self.results.rmdir()

    def end(self) -> None:
        """No run is going on any more, unless another has begun since."""
        current = self.results / "current"
        if current.is_symlink() and current.resolve() == self.path.resolve():
            current.unlink(missing_ok=True)


@contextlib.contextmanager
def named_in_errors(path: Path) -> Iterator[None]:
    """Attach the folder to any error that ends the block: see `folder_of_error`.  The outermost wins."""
    try:
        yield
    except BaseException as error:
        vars(error)["left_folder"] = path
        raise


def folder_of_error(error: BaseException) -> Path | None:
    """The folder that a command had made when this error ended it; None if there is none, or it was removed."""
    cause = error.__cause__  # click turns Ctrl-C into an error of its own
    path: Path | None = vars(error).get("left_folder") or (vars(cause).get("left_folder") if cause else None)
    return path if path is not None and os.path.isdir(path) else None


def check_writable(results: Path) -> None:
    """Refuse a results folder that cannot be written, before hours of work are spent.  Creates nothing."""
    existing = results
    while not os.path.lexists(existing) and existing != existing.parent:
        existing = existing.parent
    if not existing.is_dir():
        reason = "it is not a folder" if existing == results else f"{existing} is not a folder"
    elif not os.access(existing, os.W_OK | os.X_OK):
        reason = f"{existing} is not writable"
    else:
        return
    raise UsageError(
        Message(f"{results}: cannot save runs there: {reason}; choose another folder with ", Option("results"))
    )


def check_name(name: str) -> None:
    """Refuse a name that a run's folder cannot have."""
    if not _NAME.fullmatch(name) or name in ("latest", "current"):
        raise UsageError(
            f"invalid run name {name!r}: use only letters, digits, '.', '_' and '-', and start with a letter or digit"
        )


def create(results: Path, name: str) -> RunFolder:
    """Make the folder of a run that begins now."""
    check_name(name)
    stamp = datetime.now(UTC).strftime(STAMP)
    try:
        (results / name).mkdir(parents=True, exist_ok=True)
        for attempt in range(_MAX_RUNS_PER_SECOND):
            path = results / name / (stamp if attempt == 0 else f"{stamp}-{attempt}")
            try:
                path.mkdir()
            except FileExistsError:
                continue
            return RunFolder(path, results)
    except OSError as error:
        raise UsageError(
            Message(
                f"{results / name}: cannot save runs there: {error.strerror}; choose another folder with ",
                Option("results"),
            )
        ) from None
    raise UsageError(f"{results / name}: {_MAX_RUNS_PER_SECOND} runs have already started within this second")


def is_campaign(path: Path) -> bool:
    """Whether this is the folder of a campaign."""
    return os.path.isfile(path / "campaign.jsonl")


def names_failure(path: Path) -> bool:
    """Whether this is the name of a campaign's failure: `CAMPAIGN/failures/g1`, or `g1` if no file has that name."""
    if not re.fullmatch(r"g\d+[a-z]?", path.name):
        return False
    if path.parent.name == FAILURES and is_campaign(path.parent.parent):
        return True
    return (path.parent.name == FAILURES or path.parent == Path()) and not os.path.lexists(path)


def refuse_campaign(path: Path) -> None:
    """Raise UsageError if this is the folder of a campaign, where that of a run is needed."""
    if is_campaign(path):
        raise UsageError(
            "this is a campaign folder; specify one of its runs instead",
            where=str(path),
            remedy=f"The campaign report, {path / 'report.html'}, lists the commands for each failure.",
        )


def reopen(path: Path) -> RunFolder:
    """The folder of a campaign or experiment that resumes.  A copy may lie anywhere: nothing is written around it."""
    return RunFolder(path, path.parent.parent, linked=(path.parent / "latest").is_symlink())


def resolve(path: Path) -> Path:
    """The path with its links resolved now: a link such as `latest` leads elsewhere as soon as the next run begins.

    Below the working directory it is relative to that, as people write it.
    """
    real, here = Path(os.path.realpath(path)), Path(os.path.realpath("."))
    return real.relative_to(here) if real.is_relative_to(here) else real


def _is_replaceable(link: Path) -> bool:
    """Whether nothing has this name, or a link of ours: one to a folder that we named, or to a run."""
    try:
        return bool(_STAMPED.search(os.readlink(link))) or provenance.is_run(link)
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def _link(link: Path, target: Path) -> None:
    if not _is_replaceable(link):
        notify(f"{link} was not updated, because it is not a link to a run")
        return
    temporary = files.temporary_path(link)
    temporary.symlink_to(os.path.relpath(target, link.parent))
    os.replace(temporary, link)
