"""The simulator's inner loop and the checkers, compiled to C by mypyc: the same histories in less time.

`onethrone compile` compiles the sources as they are, into a folder in the user's cache.  Worker processes
(`harness.simulator.worker`), a campaign's batches and `onethrone check` import the modules from there.  The rules:

1.  A build is never stale.  Its folder is named by a digest of all our sources, the Python and the platform.  Without
    a build of that name, the sources run.
2.  A process uses all compiled modules or none, because they rely on the layout of each other's classes.
3.  Only the sources save, replay or explore a run.  A failing seed runs again on the sources, so both have seen every
    failure that is reported.
4.  Builds take turns under a lock.  Each is assembled in a temporary folder and then renamed, so a killed build leaves
    nothing that a process would load.
5.  The cache holds the `MAX_BUILDS` builds that were used last, and any other that a process is still using.

`ONETHRONE_COMPILED=no` turns the compiled modules off.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import hashlib
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from importlib.abc import MetaPathFinder
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec, PathFinder
from importlib.util import find_spec
from pathlib import Path, PurePosixPath
from typing import Any

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.common import user_dirs

INCLUDED = (
    "node/config.py",
    "node/protocol/*.py",
    "node/wire/*.py",
    "node/bugs/*.py",  # a subclass of a compiled class has to be compiled too
    "node/agent/storage.py",
    "checker/cluster_state.py",
    "checker/parsing.py",
    "checker/fault_effects.py",
    "checker/quorums.py",
    "checker/dispatch.py",
    "checker/fault_state.py",
    "checker/majority.py",
    "checker/history/ordering.py",
    "checker/tcp_backoff.py",
    "checker/intervals.py",
    "checker/time_account.py",
    "checker/excuses.py",
    "checker/read_log.py",
    "checker/write_log.py",
    "checker/convergence_watch.py",
    "checker/promises/*.py",
    "nemesis/scheduler.py",
    "harness/results/monitor.py",
    "harness/simulator/event_queue.py",
    "harness/simulator/fault_models.py",
    "harness/simulator/clients.py",
    "harness/simulator/clock.py",
    "harness/simulator/topology.py",
    "harness/simulator/nemesis.py",
    "harness/simulator/network.py",
    "harness/simulator/recorder.py",
    "harness/simulator/run.py",
    "harness/simulator/world.py",
)
"""The modules that a simulated run spends its time in.  None may define a msgspec Struct or have interpreted
subclasses."""

EXCLUDED = (
    "__init__.py",
    "checker/promises/interface.py",  # commands import it before `use`
    "node/protocol/describe.py",
    "node/protocol/states.py",
    "node/wire/frames.py",
)

SWITCH = "ONETHRONE_COMPILED"
MAX_BUILDS = 4

GC_THRESHOLD = 50_000
"""Number of new objects that starts a garbage collection.  Python's default of 700 costs 2.4 % of a seed's time."""

_PACKAGE = Path(__file__).parents[2]
_SUBPACKAGES = ("checker", "harness", "nemesis", "node")

Sources = Mapping[PurePosixPath, bytes]
"""The content of each source file, by its path below the package `onethrone`."""


# ---- using a build ---------------------------------------------------------------------------------------------------


def use() -> bool:
    """Make this process import the compiled modules.  Returns False if it has to stay with the sources."""
    if _is_switched_off() or not _has_cache():
        return False
    sources = read_sources()
    names, folder = frozenset(module_names(sources)), _folder(sources)
    if not names.isdisjoint(sys.modules):
        return False
    try:
        # The descriptor stays open until the process exits: modules are loaded lazily, and the lock prevents eviction.
        fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_SH)
    except OSError:
        return False
    if not _is_complete(folder, sources):
        return False
    with contextlib.suppress(OSError):  # the cache may be read-only
        os.utime(folder)
    sys.meta_path.insert(0, _Finder(folder, names))
    return True


def in_use() -> bool:
    """Whether this process imports the compiled modules."""
    return any(isinstance(finder, _Finder) for finder in sys.meta_path)


def _is_switched_off() -> bool:
    return os.environ.get(SWITCH) == "no"


def is_built() -> bool:
    """Whether the cache holds a build of the current sources."""
    sources = read_sources()
    return _has_cache() and _is_complete(_folder(sources), sources)


def is_missing() -> bool:
    """Whether `onethrone compile` would speed up the workers of this machine."""
    return not _is_switched_off() and not is_built()


class _Finder(MetaPathFinder):
    """Finds the compiled modules before Python finds their sources."""

    def __init__(self, folder: Path, names: frozenset[str]) -> None:
        self._folder = folder
        self._names = names | {_LIBRARY}

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self._names:
            return None
        return PathFinder.find_spec(name, [str(self._folder.joinpath(*name.split(".")[:-1]))])


# ---- the cache -------------------------------------------------------------------------------------------------------

_GROUP = "onethrone"
_LIBRARY = f"{_GROUP}__mypyc"
"""mypyc puts all the code into one shared library.  The file of each module only imports it."""


def read_sources() -> Sources:
    files = [*_PACKAGE.glob("*.py"), *(file for name in _SUBPACKAGES for file in (_PACKAGE / name).rglob("*.py"))]
    return {PurePosixPath(file.relative_to(_PACKAGE)): file.read_bytes() for file in sorted(files) if file.is_file()}


def module_names(sources: Sources) -> list[str]:
    """The full names of the modules that are compiled."""
    return [
        ".".join(("onethrone", *path.with_suffix("").parts))
        for path in sources
        if any(map(path.match, INCLUDED)) and not any(map(path.match, EXCLUDED))
    ]


def _cache() -> Path:
    return user_dirs.cache() / "compiled"


def _has_cache() -> bool:
    try:
        return _cache().is_dir()
    except (OSError, UsageError):  # this user has no home, or cannot read it
        return False


def _folder(sources: Sources) -> Path:
    """Every source counts: compiled code holds the types and constants of the modules that it imports."""
    digest = hashlib.sha256(f"{sys.version} {EXTENSION_SUFFIXES[0]} {platform.libc_ver()}".encode())
    for path, content in sources.items():
        digest.update(f"{path} {len(content)}\n".encode())
        digest.update(content)
    return _cache() / digest.hexdigest()[:24]


def _is_complete(folder: Path, sources: Sources) -> bool:
    """A program that cleans caches may have deleted some of the files."""
    files = (name.replace(".", "/") + EXTENSION_SUFFIXES[0] for name in (_LIBRARY, *module_names(sources)))
    return all(os.path.isfile(folder / file) for file in files)


@contextlib.contextmanager
def _locked(folder: Path, *, wait: bool) -> Iterator[None]:
    """Hold an exclusive lock on the folder.  Without `wait`, raises BlockingIOError if a process holds any."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


def _evict() -> None:
    """Remove what killed builds have left, and the least recently used builds that no process holds."""
    for leftover in _cache().glob("tmp*"):
        shutil.rmtree(leftover, ignore_errors=True)
    folders = sorted(filter(Path.is_dir, _cache().iterdir()), key=lambda folder: folder.stat().st_mtime, reverse=True)
    for folder in folders[MAX_BUILDS:]:
        with contextlib.suppress(BlockingIOError), _locked(folder, wait=False):
            shutil.rmtree(folder, ignore_errors=True)


# ---- building --------------------------------------------------------------------------------------------------------


def build(on_start: Callable[[], None] = lambda: None) -> Path:
    """Compile the current sources, unless the cache has their build already.

    Args:
        on_start: Called before the slow part, if there is one.

    Returns:
        The folder of the build.

    Raises:
        UsageError: mypy, a C compiler or Python's headers are missing, or the cache cannot be written.
        HarnessError: The compiler failed.
    """
    sources = read_sources()
    folder = _folder(sources)
    if _is_complete(folder, sources):
        return folder
    _check_tools()
    on_start()
    try:
        _cache().mkdir(parents=True, exist_ok=True)
        with _locked(_cache(), wait=True):
            if not _is_complete(folder, sources):  # another process may have built it while we waited
                _evict()
                _build_into(folder, sources)
                _evict()
    except OSError as error:
        remedy = "Make room there, or set XDG_CACHE_HOME to a folder that you can write."
        raise UsageError(f"cannot write the build: {error.strerror}", where=str(_cache()), remedy=remedy) from None
    return folder


def _check_tools() -> None:
    if not (find_spec("mypyc") and find_spec("setuptools")):
        remedy = "Install them beside Onethrone: `pipx inject onethrone mypy setuptools`, or with `pip install`."
        raise UsageError("compiling needs mypy and setuptools", remedy=remedy)
    compiler = shlex.split(os.environ.get("CC", "").strip() or sysconfig.get_config_var("CC") or "cc")
    if not shutil.which(compiler[0]):
        remedy = "Install one (on Debian or Ubuntu: `apt install gcc libc6-dev`), or name yours in CC."
        raise UsageError(f"compiling needs a C compiler, and {compiler[0]} was not found", remedy=remedy)
    probe = [*compiler, "-E", "-I", sysconfig.get_path("include"), "-"]
    if subprocess.run(probe, input=b"#include <Python.h>\n", capture_output=True, check=False).returncode:
        remedy = "Install the headers of Python and of the C library (on Debian or Ubuntu: `apt install python3-dev`)."
        raise UsageError(f"compiling needs Python's headers, and {compiler[0]} cannot read Python.h", remedy=remedy)


def _build_into(folder: Path, sources: Sources) -> None:
    """Compile a copy: the originals may be read-only, or change while the compiler runs."""
    with tempfile.TemporaryDirectory(dir=_cache()) as temporary:
        workspace = Path(temporary)
        for path, content in sources.items():
            copy = workspace / "onethrone" / path
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
        (workspace / "onethrone/__init__.py").write_bytes(b"")  # or mypy follows the public names into all our code
        command = [sys.executable, "-m", __name__, *(name.replace(".", "/") + ".py" for name in module_names(sources))]
        result = subprocess.run(
            command, cwd=workspace, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace", check=False
        )
        if result.returncode:
            lines = [line for line in result.stdout.splitlines() if ": warning: " not in line]
            remedy = "Everything works without this step, only slower.  A newer mypy may help."
            raise HarnessError("\n".join(["the compiler failed:", *lines[-20:]]), remedy=remedy)
        shutil.rmtree(folder, ignore_errors=True)  # an incomplete one
        (workspace / "lib").rename(folder)
        os.utime(folder)


def _run_mypyc(files: list[str]) -> None:
    """Compile the files into `lib`, below the working directory.  mypyc needs a process of its own."""
    from mypyc.build import mypycify
    from setuptools import setup  # type: ignore[import-untyped]
    from setuptools.command.build_ext import build_ext  # type: ignore[import-untyped]

    cores = os.cpu_count() or 1

    class ParallelBuild(build_ext):  # type: ignore[misc]
        """setuptools builds extensions in parallel, but not the files of one, and nearly all our code is in one."""

        def build_extension(self, extension: Any) -> None:
            options = {"include_dirs": extension.include_dirs, "extra_postargs": extension.extra_compile_args}
            with ThreadPoolExecutor(cores) as threads:
                objects = threads.map(lambda file: self.compiler.compile([file], **options), extension.sources[1:])
                extension.extra_objects = [path for paths in objects for path in paths]
            extension.sources = extension.sources[:1]
            super().build_extension(extension)

    # Neither the user's configuration of mypy nor stubs that are not installed may fail the build.
    options = ["--config-file=", "--follow-imports=silent", "--ignore-missing-imports", "--cache-dir=/dev/null"]
    extensions = mypycify([*options, *files], opt_level="2", debug_level="0", multi_file=True, group_name=_GROUP)
    for extension in extensions:  # calls within the library then bypass the dynamic linker
        extension.extra_compile_args = [*extension.extra_compile_args, "-fvisibility=hidden"]
    arguments = ["--quiet", "build_ext", "--build-lib=lib", f"--parallel={cores}"]
    setup(
        name=_GROUP, packages=[], ext_modules=extensions, cmdclass={"build_ext": ParallelBuild}, script_args=arguments
    )


# ---- garbage collection ----------------------------------------------------------------------------------------------


def collect_seldom() -> None:
    """Tune the garbage collector for a process that only computes.  What it has loaded by now is never garbage."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD, 20, 100)


def collect_young() -> None:
    """Free a run's garbage while it is still in the CPU's cache.  Ten runs later, that took a fifth of a seed's time.

    Python may then never start a collection by itself, so this also collects the older generations when they are due.
    """
    counts, thresholds = gc.get_count(), gc.get_threshold()
    gc.collect(max((older for older in (1, 2) if counts[older] > thresholds[older]), default=0))


if __name__ == "__main__":
    _run_mypyc(sys.argv[1:])
