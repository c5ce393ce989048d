"""Finds the files on this machine that a user's command needs, so that they can be sent to the hosts.

The command runs in an empty folder on another host. We rebuild there the part of the current directory
that it uses, so relative paths keep working. A path outside the current directory is replaced by its name.

The rules:

1.  A word of the command is sent if it names a file, or a folder by a path. So are the parts of `--config=a.yaml` and
    `a.jar:lib/*`, and the module after `-m`. System paths, such as those below /usr, are not sent.
2.  If a script mentions files or folders next to it, they are sent too, recursively, unless they may be secrets
    (`may_be_secret`). With JavaScript, `node_modules` and `package.json` are also sent.
3.  A command that only you have, such as ~/go/bin/tool, is sent as well.

>>> needs = RequiredFiles(Path("/nowhere"))
>>> needs.add_command("python3 -c 'print(1)'"), needs.paths
("python3 -c 'print(1)'", {})
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shlex
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath

from onethrone import _user_text
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.packages import uploads
from onethrone.harness.util.filesystem import files, provenance
from onethrone.harness.util.filesystem.private_files import JAVASCRIPT, may_be_secret
from onethrone.harness.util.filesystem.saved_copies import text_of
from onethrone.harness.util.formats.scripts import is_shell_name

PATHS_MAX = 200
"""Once this many paths are collected, the files that scripts mention are no longer added."""
SCRIPTS_MAX = 20
"""Maximum number of scripts in a folder that goes in `[files]`. A larger folder becomes an upload."""
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

_TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201c\u201d\u201e"
_ON_HOSTS = re.compile(r"/(usr|s?bin|lib\w*|etc|opt|dev|proc|sys|run|var(?!/tmp))(/|\Z)")
_SEPARATORS = re.compile(r"[=:,;<>|&()]")
_BESIDE_JAVASCRIPT = ("node_modules", "package.json")
_BEFORE_A_FOLDER = ("-cp", "-classpath", "--class-path", "-I", "-C", "cd")


def is_script(path: Path) -> bool:
    """Returns True if a path is a text file that is small enough for `[files]`."""
    return bool(text_of(path))


def _refuse_unreadable_script(path: Path) -> None:
    """Raises UsageError if the path is a shell or Python script that is in UTF-16, or that cannot be read."""
    if os.path.isfile(path) and (is_shell_name(path.name) or path.suffix.lower() == ".py"):
        try:
            with files.open_file(path) as file:
                _user_text.refuse_utf16(file.read(2))
        except OSError as error:
            raise UsageError(f"{path} cannot be read: {error.strerror}") from None


class RequiredFiles:
    """Collects the local files and folders to send to the hosts. `folder` is the user's current directory."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.paths: dict[str, Path] = {}
        """Each file or folder on this machine, by its path in the candidate's working directory. That may be "."."""

    def add_command(self, command: str) -> str:
        """Adds the local files that a shell command needs, and returns the command with their paths on the hosts.

        Raises UsageError if the command is invalid or cannot work on the hosts.
        """
        if " " in command and os.path.isfile(self._resolve(command)):  # the user's shell has removed the quotes
            command = shlex.quote(os.path.expanduser(command))
        try:
            words = shlex.split(command)
        except ValueError as error:
            raise UsageError(f"{command!r} is not a valid shell command: {str(error).lower()}") from None
        for word in words:
            if (bare := word.strip(_TYPOGRAPHIC_QUOTES)) != word and bare and self._is_local(bare):
                raise UsageError(f"{word}: replace the typographic quotes with straight ones")
        program = next((word for word in words if word not in ("exec", "env") and "=" not in word), "")
        renamed = {program: self._add_program(program)} if program else {}
        for before, word in zip(["", *words], words, strict=False):
            if word != program:
                renamed |= {text: self._add_named(text) for text in self._paths_in(word, before)}
        for old, new in renamed.items():
            if new != old:
                command = re.sub(rf"(?<![\w./~-]){re.escape(old)}(?![\w.-])", new.replace("\\", r"\\"), command)
        return command

    def add_path(self, text: str) -> None:
        """Adds a file or folder that the user has named explicitly. Raises UsageError if it does not exist."""
        if not (os.path.isfile(self._resolve(text)) or os.path.isdir(self._resolve(text))):
            raise UsageError(f"no such file or folder: {text}")
        self._add_named(text)

    def _resolve(self, text: str) -> Path:
        """Returns the normalized local path for a path in a command, with `~` expanded."""
        return Path(os.path.normpath(self._folder / os.path.expanduser(text)))

    def _is_local(self, text: str) -> bool:
        """Returns True if `text` names an existing file or folder, other than a system path that the hosts have."""
        path = self._resolve(text)
        if text.startswith("/") and (_ON_HOSTS.match(str(path)) or len(path.parts) < 3) and path.parent != self._folder:
            return False
        return os.path.isfile(path) or os.path.isdir(path)

    def _add_program(self, word: str) -> str:
        """Adds the command's program if the hosts would lack it, and returns the word that runs it on the hosts.

        Raises UsageError for a relative path that does not exist, and for the Python of a virtual environment.
        """
        if not re.fullmatch(r"[\w./~+ -]+", word) and not os.path.isfile(self._resolve(word)):
            return word  # it has shell syntax, which only the shell can expand
        if "/" not in word:
            if shutil.which(word, path=SYSTEM_PATH):
                return word
            if os.path.isfile(self._folder / word):
                return f"./{self._add_named(word)}"
            own = shutil.which(word)
            if own and self._is_local(own) and not word.startswith("python"):
                return self._add_program(own)
            return word
        path = self._resolve(word)
        if re.fullmatch(r"python[\d.]*", path.name) and os.path.isfile(path.parent.parent / "pyvenv.cfg"):
            remedy = Message(
                "Use python3 instead, and list the packages that your program imports with ", Option("pypi"), "."
            )
            raise UsageError(
                f"{word} is part of a virtual environment, which only works on this machine", remedy=remedy
            )
        if not word.startswith("/") and not os.path.isfile(path):
            raise UsageError(f"the file {word} does not exist", remedy="Build it, or correct the path.")
        return self._add_named(word) if self._is_local(word) else word

    def _paths_in(self, word: str, before: str) -> Iterator[str]:
        """Yields the local paths in one argument of a command, such as `a.yaml` in `--config=a.yaml`.

        `before` is the previous argument. After `-m` the argument is a Python module, and after `-cp` or `cd` it may be
        a folder.
        """
        if before == "-m":
            module = word.partition(".")[0]
            yield from (name for name in (module, f"{module}.py") if module and self._is_local(name))
            return
        if self._is_local(word):
            parts = [word]
        elif "://" in word:
            return
        else:
            parts = re.split(r"\s+", _SEPARATORS.sub(" ", word))
        for part in parts:
            text = os.path.dirname(part) if part.endswith(("/*", "/*.jar")) else part
            is_path = "/" in part or part == "." or before in _BEFORE_A_FOLDER
            if text and self._is_local(text) and (is_path or os.path.isfile(self._resolve(text))):
                yield text

    def _add_named(self, text: str) -> str:
        """Adds the path `text` and the files that it mentions, and returns how a command refers to it on the hosts.

        Raises UsageError if the path contains the user's home directory, or if its name on the hosts is already taken.
        """
        path = self._resolve(text)
        if Path(os.path.realpath(os.path.expanduser("~"))).is_relative_to(os.path.realpath(path)):
            remedy = "Move your program's files into a folder of their own."
            raise UsageError(f"{text} would send your whole home directory to the hosts", remedy=remedy)
        _refuse_unreadable_script(path)
        is_inside = path.is_relative_to(self._folder)
        name = str(path.relative_to(self._folder)) if is_inside else path.name
        if self.paths.get(name, path) != path:
            raise UsageError(f"{self.paths[name]} and {path} would have the same name on the hosts; rename one of them")
        self._add(path, self._folder if is_inside else path.parent)
        is_unchanged = is_inside and not text.startswith(("/", "~", ".."))
        return text if is_unchanged else f"./{name}"

    def _add(self, named: Path, root: Path) -> None:
        """Adds the path `named` and, recursively, the files that it mentions.

        Their paths on the hosts are relative to `root`.
        """
        pending = [named]
        for path in pending:  # the list grows during the loop
            name = str(path.relative_to(root))
            if name not in self.paths and (path == named or len(self.paths) < PATHS_MAX):
                self.paths[name] = path
                pending += [other for other in _mentioned(path, root) if not may_be_secret(other)]
                pending += _for_javascript(path, root)


def _mentioned(script: Path, root: Path) -> Iterator[Path]:
    """Yields the files and folders that a script mentions, among those in its own folder and in the folder `root`."""
    text = text_of(script)
    if not text:
        return
    for folder in dict.fromkeys([script.parent, root]):
        with contextlib.suppress(OSError):
            for path in sorted(folder.iterdir()):
                if path.stem in text and _is_mentioned(path, script.suffix, text):
                    yield path


def _is_mentioned(path: Path, suffix: str, text: str) -> bool:
    """Returns True if a script's `text` seems to import or name `path`. `suffix` is the script's file extension."""
    is_folder = path.is_dir()
    if is_folder and (path.name in uploads.IGNORED or provenance.is_run(path)):
        return False
    if not (is_folder or path.is_file()):
        return False
    name, stem = re.escape(path.name), re.escape(path.name if is_folder else path.stem)
    forms = [rf"(?<![\w./-]){name}/\w", rf"\./{name}\b"] if is_folder else []
    if is_folder or path.suffix in (suffix, ".json" if suffix in JAVASCRIPT else ".py"):
        forms += [rf"\b(?:import|from|require\w*|use)\b[ \t(\"'./]+(?:\w+, *)*{stem}\b"]
    if not is_folder:
        forms += [rf"(?<![\w.-]){name}(?![\w-])" if path.suffix else rf"[/\"']{name}(?![\w.-])"]
    return re.search("|".join(forms), text) is not None


def _for_javascript(script: Path, root: Path) -> Iterator[Path]:
    """Yields each `node_modules` and `package.json` between a JavaScript file and `root`.

    Yields nothing for other files.
    """
    if script.suffix in JAVASCRIPT:
        folders = [folder for folder in script.parents if folder.is_relative_to(root)]
        yield from (folder / name for folder in folders for name in _BESIDE_JAVASCRIPT if (folder / name).exists())


def split_scripts_and_uploads(paths: Mapping[str, Path]) -> tuple[dict[str, Path], dict[str, Path]]:
    """Splits the required paths into (scripts for `[files]`, uploads), each keyed by its path on the hosts.

    Possible secrets always become uploads. A path inside an uploaded folder is left out.
    """
    scripts: dict[str, Path] = {}
    builds: dict[str, Path] = {}
    for name, path in paths.items():
        if path.is_dir():
            inside = _scripts_in_folder(path)
        elif is_script(path):
            inside = [path]
        else:
            inside = []
        is_private = path.parent.name.startswith(".") or any(map(may_be_secret, [path, *inside]))  # ~/.kube/config
        if inside and not is_private:
            scripts |= {str(PurePosixPath(name, script.relative_to(path))): script for script in inside}
        else:
            builds[name] = path

    def outside_uploads(entries: Mapping[str, Path]) -> dict[str, Path]:
        above = {name: set(map(str, PurePosixPath(name).parents)) for name in entries}
        return {name: path for name, path in entries.items() if above[name].isdisjoint(builds)}

    return outside_uploads(scripts), outside_uploads(builds)


def _scripts_in_folder(folder: Path) -> list[Path]:
    """Returns the files in a folder if it holds only a few scripts, without links or dotfiles. Otherwise returns []."""
    paths = list(itertools.islice(_files_below(folder), SCRIPTS_MAX + 1))
    are_plain = not any(path.is_symlink() or "/." in f"/{path.relative_to(folder)}" for path in paths)
    return paths if len(paths) <= SCRIPTS_MAX and are_plain and all(map(is_script, paths)) else []


def _files_below(folder: Path) -> Iterator[Path]:
    """Yields the files and symbolic links below a folder in sorted order, without the folders that uploads ignore."""
    for parent, folders, names in os.walk(folder):
        folders[:] = sorted(name for name in folders if name not in uploads.IGNORED)
        links = [name for name in folders if os.path.islink(os.path.join(parent, name))]
        yield from (Path(parent, name) for name in sorted([*names, *links]))
