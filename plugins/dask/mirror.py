"""Copies the user's files to a worker, and translates the worker's paths in the results. No file system is shared.

A runner's scratch folder, its *root*, mirrors the controller's machine. The campaign's folder, the working directory
and each of the user's files are at ROOT + their original path. So a relative path means the same on both sides.
The root is prepended to absolute paths that go to the worker, and removed from paths that come back.

These files are sent: system files with their `[files]` and their lock service's file, uploads, the campaign's copies of
Compose files with their secrets, and the Python modules of plug-ins and custom checks that are not installed. Each
worker downloads releases and images itself.

Example: `/srv/thing.toml` has `upload = "build/thing"`. On a worker the plan names `/tmp/onethrone-x/srv/thing.toml`,
and a report that says `onethrone shrink /tmp/onethrone-x/srv/results/...` arrives with `/srv/results/...`.
"""

from __future__ import annotations

import gzip
import os
import re
import site
import stat
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec

import onethrone
from onethrone.errors import UsageError
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import CampaignPlan, Notify
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.plan.system_inputs import SettingValues, inputs_of
from onethrone.harness.systems import notation
from onethrone.harness.systems.packages import uploads
from onethrone.harness.util.filesystem import files, saved_copies
from onethrone.harness.util.formats import toml
from onethrone.plugins.dask.messages import BYTES_MAX, Files, Kit, PackedFile, unpack

_FOLDER = PackedFile(stat.S_IFDIR)
_RUN_DEPTH = 3
"""Number of parts in the path of a run's own file, relative to the job's folder. Host logs are nested deeper."""


def lab_plan(plan: CampaignPlan) -> CampaignPlan:
    """Returns the plan with only the local ensembles, such as labs, which any machine can create."""
    return plans.with_hosts(plan, ensembles=tuple(plans.local_ensembles(plan)))


def _sample_runs(plan: CampaignPlan) -> Iterator[Plan]:
    """Returns one sample run plan for each target that can run on a local ensemble."""
    return filter(None, (plans.any_run(lab_plan(plan), target) for target in plan.targets))


def uploads_of(plan: CampaignPlan) -> set[Path]:
    """Returns the files and folders that the plan's labs upload from the user's disk."""
    servers = [system_of(run).server(host) for run in _sample_runs(plan) for host in host_names(run)]
    servers += [service for run in _sample_runs(plan) for service in system_of(run).profile().services]
    paths = [each.upload for server in servers for each in server.needed_programs if each.upload]
    return set(map(_absolute, paths))


def with_schedule_in(folder: Path, run: Plan) -> Plan:
    """Returns the run's plan with its schedule path, if it has one, pointing to the copy in `folder`."""
    schedule = run.nemesis.schedule and str(folder / Path(run.nemesis.schedule).name)
    return run.replace(nemesis=msgspec.structs.replace(run.nemesis, schedule=schedule))


def _absolute(path: str | Path) -> Path:
    """Returns the normalized absolute path, without resolving symbolic links."""
    return Path(os.path.abspath(path))


# ---- on the controller -----------------------------------------------------------------------------------------------


def needed_files(plan: CampaignPlan) -> dict[Path, bool]:
    """Maps each path that the workers need to True if a plan or system file may name it.

    The contents of an uploaded folder map to False. Raises UsageError if the files are too large to send.
    """
    named = [*_system_files(plan), *_modules(plan)]
    folders = uploads_of(plan)
    needed = dict.fromkeys([*named, *folders], True)
    needed |= {path: False for folder in folders if folder.is_dir() for path in uploads.contents(folder)}
    sizes = {path: path.stat().st_size for path in needed if os.path.isfile(path)}
    if (size := sum(sizes.values())) > BYTES_MAX:
        raise UsageError(
            f"--scheduler: each worker would receive {size >> 20} MB of your files, "
            f"but the limit is {BYTES_MAX >> 20} MB; "
            f"the largest file is {max(sizes, key=sizes.__getitem__)}",
            remedy="Install the program on each machine instead of uploading it.",
        )
    return needed


def _systems(plan: CampaignPlan) -> Iterator[tuple[Path, SettingValues]]:
    """Yields each system file in the plan with its settings, including nested ones."""
    for run in _sample_runs(plan):
        settings = msgspec.structs.asdict(run.system_settings) if run.system_settings else None
        pending = [(name, settings) for text in (run.system, *run.hosts.systems.values()) for name in _files_in(text)]
        for path, its_settings in pending:
            yield path, its_settings
            nested = inputs_of(path).nested(path, its_settings)
            pending += [(Path(each.name), notation.settings_table(each.settings)) for each in nested]


def _system_files(plan: CampaignPlan) -> Iterator[Path]:
    """Yields the path of each system file in the plan, and of the files that it refers to."""
    for path, settings in _systems(plan):
        yield from map(_absolute, [path, *inputs_of(path).named_files(path, settings)])
        if (note := saved_copies.folder_of(path) / saved_copies.ORIGIN).is_file():
            yield _absolute(note)


def _files_in(text: str) -> list[Path]:
    """Returns the paths of the system files that a system's name refers to."""
    return [Path(name) for name in notation.files_in(text)]


def _modules(plan: CampaignPlan) -> Iterator[Path]:
    """Yields the paths of the user's Python files that the plan needs.

    These are the files that the plan names, and the imported modules that are not installed and are located in the
    working directory or next to a named file.
    """
    references = [text for each in plan.targets for text in (*(each.guarantees or ()), each.workload.custom_client)]
    named = [Path(file) for text in references if (file := text.rpartition(":")[0]).endswith(".py")]
    yield from named
    theirs = [Path.cwd(), *(next(up for up in file.parents if not (up / "__init__.py").exists()) for file in named)]
    installed = [sys.prefix, sys.base_prefix, site.getusersitepackages(), *onethrone.__path__]
    for name, module in list(sys.modules.items()):
        path = Path(getattr(module, "__file__", None) or "")
        if (
            name != "__main__"
            and any(map(path.is_relative_to, theirs))
            and not any(map(path.is_relative_to, installed))
        ):
            yield path


def kit_of(campaign: Path, plan: CampaignPlan) -> Kit:
    """Packs the plan and the user's files into the first message for a runner. Raises UsageError if they cannot be
    sent.
    """
    needed = needed_files(plan)
    packed = {}
    try:
        for path, is_named in needed.items():
            packed[_kit_key(path)] = _pack(path, follow_link=is_named)
            if path.name == saved_copies.ORIGIN and (origin := path.read_bytes().lstrip(b"/")):
                packed.setdefault(origin, _FOLDER)
    except OSError as error:
        raise UsageError(f"--scheduler: {error.filename} cannot be sent to the workers: {error.strerror}") from None
    text = msgspec.structs.replace(plan, notify=Notify()).to_toml()  # the webhook's URL may be a secret
    named = [bytes(path) for path, is_named in needed.items() if is_named]
    variables = [name for path, _ in _systems(plan) for name in inputs_of(path).secret_variables]
    secrets = {name: os.environ[name] for name in variables if os.environ.get(name)}
    return Kit(bytes(campaign.absolute()), os.getcwdb(), os.path.expanduser(b"~"), text, packed, named, secrets)


def _kit_key(path: Path) -> bytes:
    """Returns a path's key in `Kit.files`: its bytes without the leading slash."""
    return bytes(path).lstrip(b"/")


def _pack(path: Path, *, follow_link: bool) -> PackedFile:
    """Reads a file, symbolic link or folder entry into a `PackedFile` for sending."""
    mode = path.stat().st_mode if follow_link else path.lstat().st_mode
    if stat.S_ISLNK(mode):
        return PackedFile.of(os.readlink(bytes(path)), mode)
    return _FOLDER if stat.S_ISDIR(mode) else PackedFile.of(files.read(path, BYTES_MAX), mode)


# ---- on a worker -----------------------------------------------------------------------------------------------------


class Mirror:
    """A runner's copy of the files that it needs from the controller's machine."""

    def __init__(self, root: Path, kit: Kit) -> None:
        """Unpack the kit into an empty folder.  Raises OSError."""
        self._root, self._home = bytes(root), kit.home
        self.campaign, self.cwd = (Path(os.fsdecode(self._root + path)) for path in (kit.campaign, kit.cwd))
        named = b"|".join(map(re.escape, kit.named)) or b"(?!)"  # without any path, match nothing
        self._named = re.compile(rb"""(?<=["'=])(?=(?:%s)(?:["'@:,]|/\w+=))""" % named)
        unpack(kit.files, root)
        os.environ.update(kit.secrets)
        for path in (Path(os.fsdecode(self._root + name)) for name in kit.named):
            if path.name == saved_copies.ORIGIN:
                path.write_bytes(self._root + path.read_bytes())
            elif path.suffix.lower() == notation.FILE and _is_system_file(path):
                path.write_bytes(self.rooted(self._with_rooted_uploads(path.read_bytes())))
        for folder in (self.campaign / "runs", self.cwd):
            folder.mkdir(parents=True, exist_ok=True)

    def rooted(self, text: bytes) -> bytes:
        """Returns the text of a plan or system file, with the mirror's root prepended to the path of each file that was
        sent.
        """
        return self._named.sub(lambda _: self._root, text)

    def _with_rooted_uploads(self, text: bytes) -> bytes:
        """Returns a system file's text, with the mirror's root prepended to each absolute `upload` path.

        `rooted` can miss these paths, because they may contain `~` or `{version}`.
        """
        absolute = rb"""(\bupload\s*=\s*["'])(~?)(?=/)"""
        return re.sub(absolute, lambda match: match[1] + self._root + (match[2] and self._home), text)

    def pack(self, folder: Path) -> Files:
        """Packs a job's files for the controller. If they exceed `BYTES_MAX`, the largest host logs are left out."""
        sizes = {path: path.stat().st_size for path in files.walk(folder) if path.is_file() and not path.is_symlink()}
        is_log = {path: len(path.relative_to(folder).parts) > _RUN_DEPTH for path in sizes}
        packed, room = {}, BYTES_MAX - (1 << 20)
        left_out = []
        for path in sorted(sizes, key=lambda path: (is_log[path], sizes[path])):
            name = path.relative_to(folder)
            room -= sizes[path]
            if room < 0:
                left_out.append(f"onethrone: {name} was too large to transfer from the worker\n")
            else:
                packed[bytes(name)] = PackedFile.of(path.read_bytes() if is_log[path] else self._unrooted(path))
        if left_out:
            packed[b"left-out.txt"] = PackedFile.of(os.fsencode("".join(left_out)))
        return packed

    def _unrooted(self, path: Path) -> bytes:
        """Returns a file's content with the mirror's root removed from all paths, even inside a gzip file."""
        content = path.read_bytes()
        if path.suffix != ".gz":
            return content.replace(self._root, b"")
        plain = gzip.decompress(content)
        return gzip.compress(plain.replace(self._root, b""), 6) if self._root in plain else content


def _is_system_file(path: Path) -> bool:
    """Returns True if a TOML file is a system file. Others may be server configuration, which must not be changed."""
    try:
        return bool({"start", "compose"} & toml.read(path, noun="system file").keys())
    except UsageError:
        return False
