"""Every kind of run.  Each function makes one below `results` in the working directory, and returns its path.

Runs that need hosts are recorded (`record.py`).  A new kind needs a function here, and its rows in `table.md`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path

from onethrone.checker.verdict import check
from onethrone.harness.results import verdict_file
from tests.journeys.command import onethrone
from tests.journeys.record import unpack
from tests.support.simulations import short_run

QUICKLY = ("--jobs", "1", "--json")


def simulated(bug: str = "forgets-epoch", code: int = 1) -> Path:
    return onethrone("simulate", "--seed", 1, *short_run(Path()), "--bug", bug, *QUICKLY).expect(code).folder


def shrunk() -> Path:
    return onethrone("shrink", simulated(), "--runs", 10, *QUICKLY).expect(0).folder


def attached() -> Path:
    """Its hosts are gone: `record.usurpers` makes them again."""
    run = unpack("attached")
    Path("lab").mkdir(exist_ok=True)
    Path("lab/ssh_config").write_text("Host *\n  HostName 127.0.0.1\n  Port 1\n")
    return run


def packed() -> Path:
    return Path(onethrone("pack", unpack("own-server")).expect(0).stdout.strip()).resolve()


def with_warnings() -> Path:
    """The recorded Patroni run without its `--max-lost-writes 0`, so that its lost writes are only a warning."""
    run = unpack("primary")
    first, *others = (run / "history.jsonl").read_text(encoding="utf-8").splitlines(keepends=True)
    run_op = json.loads(first)
    del run_op["value"]["bounds"]["lost_writes"]
    run_op["value"]["unjudged"].append("durability")
    (run / "history.jsonl").write_text("".join([json.dumps(run_op), "\n", *others]), encoding="utf-8")
    (run / "plan.toml").write_text((run / "plan.toml").read_text().replace("lost_writes = 0\n", ""))
    verdict_file.write(check(run), run / "results.json")
    return run


def of_campaign(valid: bool) -> Path:
    """The campaign's last run on hosts with this verdict."""
    runs = sorted(unpack("campaign").glob("runs/*/*/2*"), reverse=True)
    return next(run for run in runs if (run / "results.json").exists() and check(run).valid is valid)


def shrunk_on_hosts() -> Path:
    """A failing run of the smallest case that a campaign found."""
    (result,) = unpack("campaign-without-plan").glob("failures/g1/small/search.json")
    return result.parent / str(json.loads(result.read_bytes())["failing"])


def imported(second_leader: bool = False) -> Path:
    """Logs of etcd, in which n2 takes over from n1."""
    lines = {
        "n1": ["00:00 INFO: a1 became leader at term 7"],
        "n2": [
            "00:00 INFO: raft.node: b2 elected leader a1 at term 7",
            "00:04 INFO: b2 became candidate at term 8",
            "00:04 INFO: raft.node: b2 lost leader a1 at term 8",
            "00:05 INFO: b2 became leader at term 8",
        ],
        "n3": ["00:00 INFO: raft.node: c3 elected leader a1 at term 7"],
    }
    lines["n3"] += ["00:06 INFO: c3 became leader at term 8"] if second_leader else []
    for host, of_host in lines.items():
        text = "".join(f"raft2031/03/04 10:{line}\n" for line in of_host)
        Path(f"{host}.log").write_text(re.sub(r"\b(a1|b2|c3)\b", r"\1" * 8, text), encoding="utf-8")
    return onethrone("import", *(f"{host}.log" for host in lines), "--json").expect(1 if second_leader else 2).folder


KINDS: dict[str, Callable[[], Path]] = {
    "own server on hosts": partial(unpack, "own-server"),
    "simulated": simulated,
    "simulated and valid": partial(simulated, "none", 0),
    "shrunk": shrunk,
    "real system": partial(unpack, "real-system"),
    "fast": partial(unpack, "fast"),
    "stopped early": partial(unpack, "stopped-early"),
    "scenario, low thresholds": partial(unpack, "scenario"),
    "probes of the sweep": partial(unpack, "probes"),
    "many groups": partial(unpack, "many-groups"),
    "changed members": partial(unpack, "changed-members"),
    "TOML system": partial(unpack, "toml-system"),
    "TOML system, untrusted": partial(unpack, "toml-system"),
    "Compose file": partial(unpack, "compose-file"),
    "Compose file, untrusted": partial(unpack, "compose-file"),
    "lease": partial(unpack, "lease"),
    "lock experiment": partial(unpack, "lock-experiment"),
    "lease, untrusted": partial(unpack, "lease"),
    "primary": partial(unpack, "primary"),
    "primary with warnings": with_warnings,
    "primary with Sentinels": partial(unpack, "sentinel"),
    "application": partial(unpack, "application"),
    "application, untrusted": partial(unpack, "application"),
    "live cluster": partial(unpack, "live-cluster"),
    "attached": attached,
    "attached, untrusted": attached,
    "Kubernetes": partial(unpack, "kubernetes"),
    "Kubernetes, untrusted": partial(unpack, "kubernetes"),
    "outside plug-in": partial(unpack, "outside-plugin"),
    "interrupted": partial(unpack, "interrupted"),
    "packed": packed,
    "campaign": partial(unpack, "campaign"),
    "failing run of campaign": partial(of_campaign, False),
    "passing run of campaign": partial(of_campaign, True),
    "campaign without a plan": partial(unpack, "campaign-without-plan"),
    "shrunk on hosts": shrunk_on_hosts,
    "imported": imported,
    "imported and invalid": partial(imported, True),
}
