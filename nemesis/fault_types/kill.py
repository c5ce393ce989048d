"""Servers that are killed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.interface import PROCESS, DefaultUse, FaultTemplate, OnPrograms, Params


class Kill(OnPrograms):
    name = "kill"
    doc = "The server is killed (SIGKILL), and restarted when the fault ends."
    effect = "down"
    deposing = (FaultTemplate(name, "leader"), FaultTemplate(name, "majority-with-leader"))
    others = (
        FaultTemplate(name, "follower", low=0.1),
        FaultTemplate(name, "previous-leader", low=0.1),
        FaultTemplate(name, "elected", low=0.1),
        FaultTemplate(name, "all", low=0.1, high=0.4),
    )
    permanent = (FaultTemplate(name, ""),)
    simplicity = 0
    request = {"do": "kill", "how": "kill"}
    start_verbs = ("is killed", "are killed")
    default_use = DefaultUse.ALWAYS
    simulation = "Kill"
    synonyms = ("crash",)

    def verified_fields(self, params: Params, evidence: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
        """Returns corrected `effects` if killing one program ended the whole server, as with a container's PID 1."""
        if PROCESS not in params:
            return {}
        ended = [host for host, reported in evidence.items() if reported.get("gone")]
        effects = {"down": ended, "program": [host for host in evidence if host not in ended]}
        return {"effects": [{name: hosts} for name, hosts in effects.items() if hosts]} if ended else {}

    def describe_evidence(self, evidence: Mapping[str, Any]) -> str:
        has_ended = "pids" in evidence and evidence["gone"]
        return "the whole server exited as a result" if has_ended else super().describe_evidence(evidence)
