"""Starts the drivers that are Python scripts by forking one interpreter. Standard library only, Python 3.9.

A driver is killed whenever the outcome of an operation is unknown, and a burst needs dozens of them. Starting Python
and importing a client library takes 50 to 400 ms of CPU time, but a fork takes about 3 ms. So a *fork server* imports
the libraries once, and each driver is a fork of it that runs the script from its first line:

    commands_on_host  ---- "client.py poll" ---->  fork server  --fork-->  the poll's driver
    clients_on_host   ---- "client.py serve" --->               --fork-->  a client's driver

The fork server's stdin is a socket. A request has the script's argv and further variables as JSON, and four
descriptors: the driver's stdin, stdout and stderr, and a pipe that gets the driver's pid and later its exit code.

The rules:

1.  Only a command like `python3 client.py serve` is forked: no shell syntax, no variables, no options except -u.
2.  A fork must behave like an ordinary process. Any module may pick a client id, read the driver's variables or edit
    `sys.path` when it is imported. So only the standard library, `SHAREABLE` and the packages that the script vouches
    for are imported in advance, and only up to the script's first other import or statement, which may prepare for the
    later ones.
3.  Each script has its own fork server, so that it never gets the imports of another script.
4.  If an import fails, starts a thread or opens a file, or if the script's folder has its own version of a loaded
    module, the fork server exits. The caller then starts that script as an ordinary command.
5.  The fork server kills its drivers and exits at SIGTERM, and when nobody has the other end of its socket.
"""

from __future__ import annotations

import contextlib
import gc
import importlib.machinery
import io
import json
import os
import re
import select
import signal
import socket
import sys
import types

REQUEST_BYTES_MAX = 64 << 10
DESCRIPTORS = 4
SHAREABLE = ("onethrone", "pika", "psycopg", "psycopg2", "psycopg_pool", "pymongo", "redis", "yaml")
"""The packages that our own drivers use. Add one only if its import creates no state that belongs to one driver."""
_DECLARED = re.compile(r"^# onethrone: shareable (\w+)$", re.MULTILINE)
"""The comment with which a script vouches for a further package."""


class ForkServer:
    """Forks a driver for each request on stdin, and reports its pid and its exit code."""

    def __init__(self) -> None:
        self._requests = socket.socket(fileno=os.dup(0))
        self._exits, self._exit_signal = os.pipe2(os.O_NONBLOCK)
        self._status_pipes: dict[int, int] = {}
        """By the pid of each running driver."""
        self._code: types.CodeType | None = None

    def serve(self) -> types.CodeType:
        """Serves requests, and returns only in a fork, with the code to run. Raises SystemExit when it is done."""
        signal.signal(signal.SIGCHLD, lambda *_: None)  # only a signal with a handler is written to the wakeup pipe
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        signal.set_wakeup_fd(self._exit_signal, warn_on_full_buffer=False)
        while True:
            if self._exits in select.select([self._requests.fileno(), self._exits], [], [])[0]:
                self._report_exits()
                continue
            text, descriptors, _, _ = socket.recv_fds(self._requests, REQUEST_BYTES_MAX, DESCRIPTORS)
            if not text:
                sys.exit()
            request = json.loads(text)
            self._code = self._code or _load(request["argv"][0])
            *streams, status_pipe = descriptors
            pid = os.fork()
            if pid == 0:
                os.close(status_pipe)
                self._become_driver(streams)
                sys.argv = request["argv"]
                os.environ.update(request["variables"])
                return self._code
            self._status_pipes[pid] = status_pipe
            with contextlib.suppress(OSError):  # the driver has done it already, and may have exited
                os.setpgid(pid, pid)  # before anybody knows the pid, and may kill that group
            _report(status_pipe, pid)
            for stream in streams:
                os.close(stream)

    def kill_drivers(self) -> None:
        """Kills the process group of each running driver."""
        for pid in self._status_pipes:
            with contextlib.suppress(OSError):
                os.killpg(pid, signal.SIGKILL)

    def _report_exits(self) -> None:
        """Reaps the drivers that have exited, and reports their exit codes."""
        os.read(self._exits, 1 << 16)
        while self._status_pipes:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
            if pid in self._status_pipes:  # an import may have started a process, too
                _report(self._status_pipes[pid], os.waitstatus_to_exitcode(status))
                os.close(self._status_pipes.pop(pid))

    def _become_driver(self, streams: list[int]) -> None:
        """Gives this fork its stdin, stdout and stderr, and drops everything that belongs to the fork server."""
        os.setpgid(0, 0)
        signal.set_wakeup_fd(-1)
        for handled in (signal.SIGCHLD, signal.SIGTERM):
            signal.signal(handled, signal.SIG_DFL)
        self._requests.close()
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
        for descriptor in (*streams, *self._status_pipes.values(), self._exits, self._exit_signal):
            os.close(descriptor)
        self._status_pipes.clear()
        # The old objects remember that /dev/null can seek, so a script could not change their encoding on a pipe.
        for number, name in ((1, "stdout"), (2, "stderr")):
            old = getattr(sys, name)
            new = io.TextIOWrapper(io.FileIO(number, "w", closefd=False), old.encoding, old.errors, write_through=True)
            setattr(sys, name, new)
            setattr(sys, f"__{name}__", new)


def _load(script: str) -> types.CodeType:
    """Imports a script's shareable libraries, and returns its code. Raises SystemExit if it must not be forked."""
    path = os.path.abspath(script)
    folder = sys.path[0] = os.path.dirname(os.path.realpath(path))
    with open(path, "rb") as file:
        source = file.read()
    before = _resources()
    shareable = [*SHAREABLE, *_DECLARED.findall(source.decode(errors="replace"))]
    for module, names in _leading_imports(source, path):
        package = module.partition(".")[0]
        if package not in shareable and not _is_standard(package):
            break
        __import__(module, fromlist=names)
    loaded = {name.partition(".")[0] for name in sys.modules} - {"__main__"}
    if _resources() != before or any(_has_module([folder], name) for name in loaded):
        sys.exit(1)
    code = compile(source, path, "exec", dont_inherit=True)
    gc.freeze()  # or a collection in a fork would copy all of its memory
    return code


def _leading_imports(source: bytes, path: str) -> list[tuple[str, list[str]]]:
    """Returns the module and the names of each absolute import that comes before a script's first other statement."""
    import _ast  # `ast` would add nothing that we need, and its import takes as long as several forks

    tree = compile(source, path, "exec", _ast.PyCF_ONLY_AST, dont_inherit=True)
    assert isinstance(tree, _ast.Module)
    imports: list[tuple[str, list[str]]] = []
    for statement in tree.body:
        if isinstance(statement, _ast.Import):
            imports += [(alias.name, []) for alias in statement.names]
        elif isinstance(statement, _ast.ImportFrom) and statement.module and not statement.level:
            imports.append((statement.module, [alias.name for alias in statement.names]))
        elif not (isinstance(statement, _ast.Expr) and isinstance(statement.value, _ast.Constant)):  # a docstring
            break
    return imports


def _is_standard(package: str) -> bool:
    """Returns True if a top-level module is in the standard library. Python 3.9 has no `sys.stdlib_module_names`."""
    library = os.path.dirname(os.__file__)
    return package in sys.builtin_module_names or _has_module([library, f"{library}/lib-dynload"], package)


def _has_module(folders: list[str], name: str) -> bool:
    """Returns True if one of these folders has that top-level module. A subfolder without code does not count."""
    spec = importlib.machinery.PathFinder.find_spec(name, folders)
    return spec is not None and spec.origin is not None


def _resources() -> tuple[list[str], list[str]]:
    """Returns the threads and the open descriptors of this process."""
    return os.listdir("/proc/self/task"), os.listdir("/proc/self/fd")


def _report(status_pipe: int, number: int) -> None:
    """Writes a number to a driver's status pipe, unless nobody is interested any more."""
    with contextlib.suppress(OSError):
        os.write(status_pipe, b"%d\n" % number)


def main() -> None:
    """Runs the fork server. In each fork, runs the requested script as the module `__main__`."""
    server = ForkServer()
    try:
        code = server.serve()
    except BaseException:  # noqa: BLE001 - the callers go on without us, and an import's thread must not keep us alive
        server.kill_drivers()
        os._exit(0)
    module = types.ModuleType("__main__")
    module.__file__ = code.co_filename
    sys.modules[__file__], sys.modules["__main__"] = sys.modules["__main__"], module  # our own module must stay alive
    exec(code, vars(module))


if __name__ == "__main__":
    main()
