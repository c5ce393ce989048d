"""Where the shards of an exploration live: in this process, in processes of their own, or on a Dask cluster.

No shard has a backup.  So it stays in one process, and if that process dies, the exploration cannot continue
(`ShardLost`).  On a cluster it is an actor: Dask neither moves nor recreates one, and frees it when its
client is gone.
"""

from __future__ import annotations

import contextlib
import gc
import pickle
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import CancelledError
from typing import Any, TypeVar

from onethrone.harness import UsageError
from onethrone.harness.common import signals
from onethrone.harness.explore.shard import Shard, version
from onethrone.harness.explore.state_space import StateSpace
from onethrone.harness.simulator.sweep import connect

CALL_S = 600.0
"""Maximum seconds for one call of a shard.  A round takes about one."""
_DIED = "a worker died"
_OUT_OF_REACH = "a worker died, or the cluster cannot be reached"
_CUT_OFF = (EOFError, pickle.UnpicklingError, ConnectionError)

A = TypeVar("A")
T = TypeVar("T")

Call = Callable[[str, Any], Callable[[], Any]]
"""Calls a shard's method of this name, and returns a function that waits for the result."""


class ShardLost(Exception):
    """A shard does not answer, and the states that it knew are lost.  The message says why."""


class Shards:
    """All shards of one exploration.  Calls raise ShardLost."""

    def __init__(self, calls: Sequence[Call], close: Callable[[], object], *, here: bool = False) -> None:
        self._calls = calls
        self.close = close
        self.here = here
        """Whether the shards run in this process."""

    def __len__(self) -> int:
        return len(self._calls)

    def each(self, method: Callable[[Shard, A], T], arguments: Sequence[A]) -> list[T]:
        """Calls all of them at once, each with its own argument."""
        with _losses():
            waits = [call(method.__name__, argument) for call, argument in zip(self._calls, arguments, strict=True)]
            return [wait() for wait in waits]

    def all(self, method: Callable[[Shard, A], T], argument: A) -> list[T]:
        return self.each(method, [argument] * len(self))

    def one(self, index: int, method: Callable[[Shard, A], T], argument: A) -> T:
        with _losses():
            result: T = self._calls[index](method.__name__, argument)()
            return result


@contextlib.contextmanager
def _losses() -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        raise ShardLost(f"a worker did not answer within {CALL_S:g} s") from None
    except (*_CUT_OFF, CancelledError):
        raise ShardLost(_DIED) from None
    except OSError as error:  # without a number, it is Dask's connection to the worker
        reason = f"the states that wait cannot be written to the temporary folder (TMPDIR): {error.strerror}"
        raise ShardLost(reason if error.errno else _OUT_OF_REACH) from None


def in_this_process(space: StateSpace, count: int = 1) -> Shards:
    """Create shards in this process. They take turns, so only tests use more than one."""
    shards = [Shard(space.fresh_copy() if count > 1 else space, index, count) for index in range(count)]

    def call_of(shard: Shard) -> Call:
        return lambda name, argument: lambda: getattr(shard, name)(argument)

    def close() -> None:
        for shard in shards:
            shard.close()

    return Shards([call_of(shard) for shard in shards], close, here=True)


def in_processes(space: StateSpace, count: int) -> Shards:
    """Raises ShardLost.

    Each has a socket of its own, whose end shows a death.  A pool of `concurrent.futures` would wait for ever for the
    rest of an answer that its process was killed in the middle of.
    """
    with contextlib.ExitStack() as stack:
        try:
            calls = [_call_of_process(stack, (space.fresh_copy(), index, count)) for index in range(count)]
        except OSError as error:
            raise ShardLost(f"{count} processes cannot be started: {error.strerror}") from None
        return Shards(calls, stack.pop_all().close)


def _call_of_process(stack: contextlib.ExitStack, shard: tuple[StateSpace, int, int]) -> Call:
    """The process has a session of its own, so Ctrl-C does not reach it: the search needs it to save its states."""
    parent_socket, child_socket = socket.socketpair()
    stack.enter_context(parent_socket).settimeout(CALL_S)
    with child_socket:
        program = [sys.executable, "-P", "-c", f"import {__name__} as workers; workers.serve()"]
        process = stack.enter_context(subprocess.Popen(program, stdin=child_socket.fileno(), start_new_session=True))
    stack.callback(process.kill)  # it would take seconds to free millions of states one by one
    answers = stack.enter_context(parent_socket.makefile("rb"))
    parent_socket.sendall(pickle.dumps(shard))

    def wait() -> Any:
        result, error = pickle.load(answers)
        if error is not None:
            raise error
        return result

    def call(name: str, argument: Any) -> Callable[[], Any]:
        parent_socket.sendall(pickle.dumps((name, argument)))
        return wait

    return call


def serve() -> None:
    """The main function of a shard's process. It exits when its socket closes."""
    for number in signals.TERMINATING:
        signal.signal(number, signal.SIG_IGN)
    gc.disable()  # no state refers to itself, and there are millions
    with socket.socket(fileno=0) as connection, connection.makefile("rb") as calls, contextlib.suppress(*_CUT_OFF):
        shard = Shard(*pickle.load(calls))
        while True:
            name, argument = pickle.load(calls)
            try:
                answer: tuple[Any, Exception | None] = (getattr(shard, name)(argument), None)
            except Exception as error:  # noqa: BLE001 - the search raises it
                answer = (None, error)
            connection.sendall(pickle.dumps(answer))


def on_cluster(space: StateSpace, scheduler: str) -> Shards:
    """One shard on each worker.  Raises DaskClusterGone, ShardLost, and UsageError if a worker has other code."""
    client = connect(scheduler)
    with contextlib.ExitStack() as undo, _losses():
        undo.callback(client.close)
        workers = sorted(client.nthreads())
        if not workers:
            raise ShardLost("the cluster has no worker")
        futures = [
            client.submit(Shard, space.fresh_copy(), index, len(workers), actor=True, workers=[worker], pure=False)
            for index, worker in enumerate(workers)
        ]
        shards = Shards([_call_of_actor(future) for future in futures], client.close)
        for worker, worker_version in zip(workers, shards.all(Shard.version, None), strict=True):
            if worker_version != version():
                raise UsageError(
                    f"the worker {worker} has another version of Onethrone or Python", remedy="Install the same there."
                )
        undo.pop_all()
    return shards


def _call_of_actor(actor_future: Any) -> Call:
    """`actor_future` is the actor's future.  It shows at once that the worker died; a call would try to connect for 30
    s.
    """
    actor = actor_future.result(CALL_S)

    def wait(future: Any) -> Any:
        for slice_s in signals.slices(CALL_S):
            with contextlib.suppress(TimeoutError):
                return future.result(slice_s)
            if actor_future.status != "finished":
                raise ShardLost(_OUT_OF_REACH)
        raise TimeoutError

    def call(name: str, argument: Any) -> Callable[[], Any]:
        try:
            future = getattr(actor, name)(argument)
        except RuntimeError:  # "Worker holding Actor was lost"
            raise ShardLost(_OUT_OF_REACH) from None
        return lambda: wait(future)

    return call
