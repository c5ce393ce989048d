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
2.  Drivers must share nothing, or one could read the answer to another's request. So only the standard library and
    installed packages are imported in advance, and never the user's own modules. If an import starts a thread, opens a
    file or fails, the fork server exits, and the caller starts its drivers as ordinary commands.
3.  Only the imports at the very top of a script count, because its other statements may prepare for later imports.
4.  The fork server kills its drivers and exits at SIGTERM, and when nobody has the other end of its socket.
"""

from __future__ import annotations

import contextlib
import gc
import importlib.machinery
import io
import json
import os
import select
import signal
import socket
import sys
import types

REQUEST_BYTES_MAX = 64 << 10
DESCRIPTORS = 4


class ForkServer:
    """Forks a driver for each request on stdin, and reports its pid and its exit code."""

    def __init__(self) -> None:
        self._requests = socket.socket(fileno=os.dup(0))
        self._exits, self._exit_signal = os.pipe2(os.O_NONBLOCK)
        self._status_pipes: dict[int, int] = {}
        """By the pid of each running driver."""
        self._scripts: dict[str, types.CodeType] = {}
        self._seen: set[str] = set()
        """The files whose imports we have made."""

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
            code = self._load(request["argv"][0])
            *streams, status_pipe = descriptors
            pid = os.fork()
            if pid == 0:
                os.close(status_pipe)
                self._become_driver(streams)
                sys.argv = request["argv"]
                os.environ.update(request["variables"])
                return code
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

    def _load(self, script: str) -> types.CodeType:
        """Returns a script's code, and puts its folder first on `sys.path`. The first time, imports its libraries."""
        path = os.path.abspath(script)
        sys.path[0] = os.path.dirname(os.path.realpath(path))
        if path not in self._scripts:
            before = _resources()
            self._import_libraries_of(path)
            if _resources() != before:
                sys.exit(1)
            with open(path, "rb") as file:
                self._scripts[path] = compile(file.read(), path, "exec", dont_inherit=True)
            gc.freeze()  # or a collection in a fork would copy all of its memory
        return self._scripts[path]

    def _import_libraries_of(self, path: str) -> None:
        """Imports the libraries that a file imports at its top, directly or through the user's other modules."""
        self._seen.add(path)
        for module, names in _leading_imports(path):
            own_file = _users_file(module.partition(".")[0])
            if own_file is None:
                __import__(module, fromlist=names)
            elif own_file.endswith(".py") and own_file not in self._seen:
                self._import_libraries_of(own_file)


def _leading_imports(path: str) -> list[tuple[str, list[str]]]:
    """Returns the module and the names of each absolute import that comes before a file's first other statement."""
    import _ast  # `ast` would add nothing that we need, and its import takes as long as several forks

    with open(path, "rb") as file:
        tree = compile(file.read(), path, "exec", _ast.PyCF_ONLY_AST, dont_inherit=True)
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


def _users_file(package: str) -> str | None:
    """Returns None if a top-level module is ours, Python's or installed by a package manager, and else its file."""
    if package in sys.modules or package == "onethrone":
        return None
    for folder in sys.path:
        if spec := importlib.machinery.PathFinder.find_spec(package, [folder]):
            is_standard = folder.startswith(os.path.dirname(os.__file__))
            is_installed = any(name.endswith((".dist-info", ".egg-info")) for name in os.listdir(folder))
            if folder != sys.path[0] and (is_standard or is_installed):
                return None
            return spec.origin or folder
    return None  # it is built in, or its import will fail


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
