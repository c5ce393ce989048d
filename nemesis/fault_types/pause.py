"""Servers that are paused."""

from __future__ import annotations

from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnPrograms


class Pause(OnPrograms):
    name = "pause"
    doc = "The server is suspended (SIGSTOP), and resumed when the fault ends."
    effect = "paused"
    deposing = (FaultTemplate(name, "leader"),)
    others = (
        FaultTemplate(name, "random", low=0.02, high=0.3),
        FaultTemplate(name, "elected", low=0.02, high=0.3),
        FaultTemplate(name, "previous-leader"),
        FaultTemplate(name, "followers"),
        FaultTemplate(name, "minority"),
        FaultTemplate(name, "all", low=0.05, high=0.5),
    )
    permanent = (FaultTemplate(name, ""),)
    simplicity = 1
    request = {"do": "pause"}
    start_verbs = ("is paused", "are paused")
    stop_verbs = ("resumes", "resume")
    default_use = DefaultUse.ALWAYS
    simulation = "Pause"
