"""What is there before the first case: the corpus, and commands that end where their checks end."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import tarfile
import tempfile
import threading
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, NoReturn
from unittest.mock import patch

from tests.checker.random_histories import random_history
from tests.fuzz import saved
from tests.fuzz.box import NODE_S, STARTED, Corpus, isolated
from tests.plugins.leases.checker.random_leases import random_lease_history
from tests.support.paths import TESTS

RANDOM_HISTORIES = 40
"""Number of the referee's histories in the corpus, of each kind.  They have kinds of op that the others lack."""


@contextlib.contextmanager
def prepared(folder: Path) -> Iterator[Corpus]:
    """The corpus, made in `folder`; and commands that end where their checks end."""
    from onethrone.harness.simulator.run import simulate
    from onethrone.harness.simulator.simulated_run import SimulatorSettings
    from onethrone.plugins.serve.server import serving

    for name in ("run", "small", "served"):
        (folder / name).mkdir()
    simulate(7, servers=3, bug="half-quorum", settings=SimulatorSettings(duration_s=35), save_to=folder / "run")
    shutil.copytree(folder / "run", folder / "small", dirs_exist_ok=True)
    (folder / "small/report.html").unlink()
    for path in (folder / "small").rglob("*.jsonl"):
        lines = path.read_bytes().splitlines(keepends=True)
        path.write_bytes(b"".join(lines[:60] + (lines[-12:] if path.name == "history.jsonl" else [])))
    with tarfile.open(TESTS / "journeys/recorded/campaign.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12 has none
        archive.extractall(folder / "recorded")
    (recorded,) = (folder / "recorded").glob("2*")
    campaign = folder / "campaign"
    campaign.mkdir()
    for path in recorded.iterdir():
        if path.is_file() and path.name not in ("report.html", ".lock"):  # cases must not share a lock
            shutil.copy(path, campaign)
    _prepare_node(folder / "node")
    saved.prepare(folder / "saved", folder / "run", recorded)
    stderr = folder / "stderr"
    old = os.dup(2)
    with stderr.open("ab") as file:
        os.dup2(file.fileno(), 2)
    # From here on, standard error goes to that file.  The fuzzer itself prints to standard output.
    histories = sorted((TESTS / "histories").glob("*.jsonl"))
    for seed in range(RANDOM_HISTORIES):
        histories.append(folder / f"random-{seed}.jsonl")
        random_history(seed).write(histories[-1])
        histories.append(folder / f"lease-{seed}.jsonl")
        random_lease_history(seed).write(histories[-1])
    try:
        with _stopping(), _harmless(folder), serving(folder / "served") as server:
            yield Corpus(
                folder / "run",
                folder / "small",
                campaign,
                histories,
                folder / "node",
                folder / "served",
                server.port,
                stderr,
                folder / "saved",
            )
    finally:
        os.dup2(old, 2)
        os.close(old)


def _prepare_node(folder: Path) -> None:
    """The files of a server that has seen two epochs."""
    from onethrone.node.agent.storage import Storage
    from onethrone.node.protocol.events import AppendTxns, StoreEpoch, StoreSnapshot
    from onethrone.node.wire.packets import encode_snapshot
    from tests.node.probe import txn

    folder.mkdir()
    storage = Storage(str(folder), lambda level, text: None)
    storage.load()
    stream = encode_snapshot({"/": b"", "/a": b"data", "/a/b": b""})
    for effect in (
        StoreEpoch("acceptedEpoch", 2),
        StoreEpoch("currentEpoch", 2),
        StoreSnapshot((1 << 32) + 3, stream, ()),
        AppendTxns((txn((1 << 32) + 4), txn((1 << 32) + 5))),
        AppendTxns((txn((2 << 32) + 1),)),
    ):
        storage.perform(effect)
    storage.close()
    (folder / "myid").write_bytes(b"1\n")
    (folder / "zoo.cfg").write_bytes(_ZOO_CFG)


_ZOO_CFG = b"""# an ensemble
tickTime=200
initLimit=10
syncLimit=5
dataDir=data
4lw.commands.whitelist=*
server.1=127.0.0.1:22881:23881:participant;127.0.0.1:21811
server.2=127.0.0.1:22882:23882
server.3=127.0.0.1:22883:23883:observer
server.4=127.0.0.1:22884:23884
group.1=1:2
group.2=4
weight.1=1
snapCount=1000
minSessionTimeout=400
maxClientCnxns=60
electionPortBindRetry=1
quorumListenOnAllIPs=false
cnxTimeout=500
"""


def started(*_: Any, **__: Any) -> NoReturn:
    raise SystemExit(STARTED)


@contextlib.contextmanager
def _unwatched_folder() -> Iterator[Path]:
    """A temporary folder without the shell that would remove it if we were killed."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


@contextlib.contextmanager
def _harmless(folder: Path) -> Iterator[None]:
    """Nothing is healed, removed, built or installed, and no program runs: mutated input holds shell commands."""
    from onethrone.harness.results import version

    def forbidden(_: Any, command: Any, **__: Any) -> NoReturn:
        raise AssertionError(f"a case must not run {command}")

    version.full()  # it runs git, once
    (folder / "cache/onethrone/images/old").mkdir(parents=True)
    with contextlib.ExitStack() as stack:
        stack.enter_context(patch.dict(os.environ, XDG_CACHE_HOME=str(folder / "cache")))
        stack.enter_context(patch.object(subprocess.Popen, "__init__", forbidden))
        for name, replacement in (
            ("os.execv", forbidden),
            ("onethrone.harness.util.filesystem.files.temporary_folder", _unwatched_folder),
            ("click.shell_completion.BashComplete._check_version", lambda shell: None),
            ("onethrone.plugins.nats.release._installed", lambda version: None),
            ("onethrone.harness.hosts.provision.images.HostImage.remove", started),
            ("onethrone.harness.hosts.provision.images.HostImage.size_bytes", 0),
            ("onethrone.harness.hosts.provision.images.Recipe.folder", started),
            ("onethrone.harness.hosts.provision.lab.end", started),
            ("onethrone.harness.hosts.provision.lab.running", list),
            ("onethrone.harness.hosts.ssh.remote.Remote.__init__", started),
            ("onethrone.plugins.kubernetes.cluster.kubectl.Kubectl.run", started),
            ("onethrone.plugins.kubernetes.cluster.manifests.of_chart", started),
            ("onethrone.plugins.bisect.versions._output", started),
            ("onethrone.plugins.conda.conda._solver", started),
            ("onethrone.plugins.pypi.pypi._pip", started),
            ("onethrone.plugins.pypi.pypi.list_releases", lambda project: saved.RELEASES),
        ):
            stack.enter_context(patch(name, replacement))
        yield


@contextlib.contextmanager
def _stopping() -> Iterator[None]:
    """Whatever would begin a run, a campaign, a search or hosts ends with `STARTED` instead."""
    import onethrone.harness.campaign.controller
    import onethrone.harness.campaign.planning.host_check
    import onethrone.harness.cli.campaign
    import onethrone.harness.cli.hosts
    import onethrone.harness.cli.simulate
    import onethrone.harness.hosts.provision.registry
    import onethrone.harness.reproduce.shrink.run
    import onethrone.harness.runs.run
    import onethrone.harness.runs.series.process
    import onethrone.harness.util.formats.pyz
    import onethrone.node.agent.agent
    import onethrone.node.agent.links
    import onethrone.plugins.serve.catalog
    import onethrone.plugins.serve.live
    import onethrone.plugins.serve.server
    from onethrone.harness.simulator.recipe import RunRecipe

    def unlocked(controller: Any) -> NoReturn:
        controller.state.close()
        started()

    hosts_for = onethrone.harness.hosts.provision.registry.hosts_for

    def hosts(spec: Any, *log: Any) -> Any:
        return started() if spec.provisioned else hosts_for(spec, *log)

    command: Any = onethrone.harness.cli.simulate
    real = RunRecipe.run
    calls = 0

    def now_and_then(recipe: Any, **how: Any) -> Any:
        nonlocal calls
        calls += 1
        short = (recipe.schedule or recipe.settings).duration_s < 100 and recipe.servers < 8
        # The first call is simulated, so that a case that failed in a simulation also fails when it is run alone.
        return real(recipe, **how) if calls % 4 == 1 and short else started()

    run = onethrone.node.agent.agent.Agent.run

    async def briefly(agent: Any) -> int:
        import asyncio

        asyncio.get_running_loop().call_later(NODE_S, agent.stop, 0, "it was not refused")
        return await run(agent)

    listen = onethrone.node.agent.agent.Agent.listen

    async def listening(agent: Any) -> None:
        if isolated():
            await listen(agent)
        else:
            agent.start_core()

    begin = onethrone.node.agent.agent.Agent.start_core

    def begin_and_stop(agent: Any) -> None:
        begin(agent)
        agent.stop(0, "it began")

    serve_forever = onethrone.plugins.serve.server.ResultsServer.run

    def serving_forever(server: Any) -> None:
        if threading.current_thread() is threading.main_thread():
            started()
        serve_forever(server)

    with contextlib.ExitStack() as stack:
        for owner, name, replacement in (
            (onethrone.harness.runs.run, "run_on_hosts", started),
            (onethrone.harness.runs.series.process.RunProcess, "__init__", started),
            (onethrone.harness.campaign.controller.Controller, "run", unlocked),
            (onethrone.plugins.serve.catalog, "RESCAN_S", 0),  # or pages show the files of an earlier case
            (onethrone.plugins.serve.live, "LIVE_RUNS_MAX", 0),
            (onethrone.harness.util.formats.pyz, "build", cache(onethrone.harness.util.formats.pyz.build)),
            (onethrone.harness.campaign.planning.host_check, "check", started),
            (onethrone.harness.cli.campaign, "_check_again", lambda plan, log: None),
            (onethrone.harness.hosts.provision.registry, "hosts_for", hosts),
            (onethrone.harness.hosts.provision.registry, "up", started),
            (RunRecipe, "run", now_and_then),
            (onethrone.harness.cli.simulate, "find_bug", started),
            (onethrone.harness.cli.simulate, "find_all_bugs", started),
            (command.Sweep, "run", started),
            (onethrone.harness.reproduce.shrink.run, "smallest", started),
            (onethrone.plugins.serve.server.ResultsServer, "run", serving_forever),
            (onethrone.node.agent.agent.Agent, "run", briefly),
            (onethrone.node.agent.agent.Agent, "listen", listening),
            (onethrone.node.agent.links.Links, "dial", lambda links, effect: None),
            (onethrone.node.agent.agent.Agent, "start_core", begin_and_stop),
        ):
            stack.enter_context(patch.object(owner, name, replacement))
        yield
