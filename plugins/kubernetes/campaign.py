"""Turns a plan with a `[kubernetes]` table into a campaign plan, so that `run` and `campaign` take the same file.

The campaign has one target, and one group of hosts: the member pods. So it does one run at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.campaign.planning.extension import (
    CampaignPlanning,
)
from onethrone.harness.campaign.planning.plan import Target
from onethrone.harness.plan import toml_document
from onethrone.harness.plan.keys import names_in
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import Plan
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of

_TARGET_KEYS = ("system", "workload", "guarantees", "plugins", "known_limits", "deadlines", "limits")
_CAMPAIGN_KEYS = ("seed", "time", "fail_on", "accept")
_NEMESIS_KEYS = ("faults", "heal_after_s", "max_down", "never")


class KubernetesCampaigns(CampaignPlanning):
    """Plans campaigns on pods."""

    def campaign_document(self, document: Document, path: Path, with_hosts: Callable[[Plan], Plan]) -> Document:
        """Accepts a run's plan too, and makes the pods the only hosts."""
        return _on_pods(document, path, with_hosts)


def _on_pods(document: Document, path: Path, with_pods: Callable[[Plan], Plan]) -> Document:
    """Returns the campaign plan for the run plan or campaign plan in `path`, with its hosts. Raises UsageError.

    `with_pods` checks consent for a run's plan, and fills in its hosts.
    """
    is_campaign = toml_document.TARGETS in document
    problems: list[Problem] = []
    run = toml_document.decode(_run_document(document, path) if is_campaign else document, Plan, problems)
    for key, default in msgspec.structs.asdict(NemesisPlan()).items():
        if key not in _NEMESIS_KEYS and getattr(run.nemesis, key) != default:
            problems.append(Problem("nemesis", key, "remove this key; a campaign chooses its own faults"))
    toml.raise_problems(path, problems)
    run = with_pods(run.replace(kubernetes=kubernetes_of(run).with_paths(path.resolve().parent)))
    campaign = document if is_campaign else _from_run(document, run)
    _, target = toml_document.system_tables(campaign)
    hosts, pods = campaign.get("hosts", {}), [",".join(run.hosts.names)]
    if not isinstance(hosts, dict) or (kubernetes_of(run).is_allowed and hosts.get("ensembles", pods) != pods):
        raise UsageError(f"remove `ensembles` from [hosts]; the hosts are the pods {pods[0]}", where=str(path))
    return campaign | {
        "kubernetes": msgspec.json.decode(msgspec.json.encode(kubernetes_of(run))),
        "hosts": hosts | {"ensembles": pods},
        "targets": [{"system": run.system} | target | {"servers": [len(run.hosts.names)]}],
    }


def _run_document(campaign: Document, path: Path) -> Document:
    """Returns as much of a run's plan as it takes to find the pods of a campaign plan. Raises UsageError."""
    _, *targets = toml_document.system_tables(campaign)
    if len(targets) != 1:
        raise UsageError("a campaign on Kubernetes needs exactly one [[targets]] table", where=str(path))
    keys = campaign | targets[0]
    return {key: keys[key] for key in ("system", "kubernetes", "time") if key in keys}


def _from_run(document: Document, run: Plan) -> Document:
    """Moves the keys of a run's plan to where a campaign plan has them."""
    nemesis = document.get("nemesis", {})
    campaign: Document = {
        "name": f"{(run.name or 'kubernetes')[:30]}-campaign",
        "heal_after_s": run.nemesis.heal_after_s,
        "hosts": {key: nemesis[key] for key in ("max_down", "never") if key in nemesis},
        "targets": [{key: document[key] for key in (*_TARGET_KEYS, *names_in(Target)) if key in document}],
    }
    if run.nemesis.faults:
        campaign["fault_sets"] = {"chosen": list(run.nemesis.faults)}
    return campaign | {key: document[key] for key in _CAMPAIGN_KEYS if key in document}
