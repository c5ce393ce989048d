"""Where the shards of an exploration live: in this process, in processes of their own, or on a Dask cluster.

A shard holds what no other has.  So it stays in one process for good, and if that process dies, the exploration cannot
go on (`ShardLost`).  On a cluster it is an actor: Dask neither moves one nor makes it anew, and frees it when its
client is gone.
"""

from __future__ import annotations

import contextlib
import gc
import multiprocessing
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import CancelledError, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from typing import Any, TypeVar

from harness import UsageError
from harness.explore.ensemble import Ensembles
from harness.explore.shard import Shard
from harness.runs import signals
from harness.simulator.sweep import connect
from harness.simulator.worker import die_with_parent
from node.agent.agent import code_version

CALL_S = 600.0
"""Maximum seconds for one call of a shard.  A round takes about one."""
_DIED = "a worker died"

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
        """They live in this process."""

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
    except (BrokenProcessPool, CancelledError):
        raise ShardLost(_DIED) from None
    except OSError as error:  # without a number, it is Dask's connection to the worker
        why = f"the states that wait cannot be kept in the temporary folder: {error.strerror}"
        raise ShardLost(why if error.errno else _DIED) from None


def in_this_process(ensembles: Ensembles, count: int = 1) -> Shards:
    """They take turns, so more than one is of use only to tests."""
    shards = [Shard(ensembles.anew() if index else ensembles, index, count) for index in range(count)]

    def call_of(shard: Shard) -> Call:
        return lambda name, argument: lambda: getattr(shard, name)(argument)

    def close() -> None:
        for shard in shards:
            shard.close()

    return Shards([call_of(shard) for shard in shards], close, here=True)


def in_processes(ensembles: Ensembles, count: int) -> Shards:
    """The processes are deaf to the signals that end a command: the search needs them to save what they know."""
    context = multiprocessing.get_context("spawn")
    pools = [
        ProcessPoolExecutor(1, context, initializer=_settle, initargs=(ensembles.anew(), index, count))
        for index in range(count)
    ]
    others = set(multiprocessing.active_children())
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signals.ENDING)  # a child keeps the mask from its first instant
    try:
        for pool in pools:
            pool.submit(int)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    ours = set(multiprocessing.active_children()) - others

    def call_of(pool: ProcessPoolExecutor) -> Call:
        def call(name: str, argument: Any) -> Callable[[], Any]:
            future = pool.submit(_call, name, argument)
            return lambda: future.result(CALL_S)

        return call

    def close() -> None:
        for process in ours:
            process.kill()  # it would take seconds to free millions of states one by one
        for pool in pools:
            pool.shutdown(cancel_futures=True)

    return Shards([call_of(pool) for pool in pools], close)


_shard: list[Shard] = []
"""In a process of `in_processes`: its shard."""


def _settle(ensembles: Ensembles, index: int, count: int) -> None:
    die_with_parent()
    gc.disable()  # no state refers to itself, and there are millions
    _shard.append(Shard(ensembles, index, count))


def _call(name: str, argument: Any) -> Any:
    return getattr(_shard[0], name)(argument)


def on_cluster(ensembles: Ensembles, scheduler: str) -> Shards:
    """One shard on each worker.  Raises ClusterGone, ShardLost, and UsageError if a worker has another core."""
    client = connect(scheduler)
    with contextlib.ExitStack() as undo, _losses():
        undo.callback(client.close)
        workers = sorted(client.nthreads())
        if not workers:
            raise ShardLost("the cluster has no worker")
        made = [
            client.submit(Shard, ensembles.anew(), index, len(workers), actor=True, workers=[worker], pure=False)
            for index, worker in enumerate(workers)
        ]
        shards = Shards([_call_of_actor(future) for future in made], client.close)
        for worker, version in zip(workers, shards.all(Shard.version, None), strict=True):
            if version != code_version():
                raise UsageError(f"the worker {worker} has another version of Onethrone", remedy="Install this one.")
        undo.pop_all()
    return shards


def _call_of_actor(made: Any) -> Call:
    """`made` is the actor's future.  It shows at once that the worker died; a call would try to connect for 30 s."""
    actor = made.result(CALL_S)

    def wait(future: Any) -> Any:
        for slice_s in signals.slices(CALL_S):
            with contextlib.suppress(TimeoutError):
                return future.result(slice_s)
            if made.status != "finished":
                raise ShardLost(_DIED)
        raise TimeoutError

    def call(name: str, argument: Any) -> Callable[[], Any]:
        try:
            future = getattr(actor, name)(argument)
        except RuntimeError:  # "Worker holding Actor was lost"
            raise ShardLost(_DIED) from None
        return lambda: wait(future)

    return call
