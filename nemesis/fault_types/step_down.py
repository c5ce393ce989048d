"""Leaders that are asked to step down."""

from __future__ import annotations

from onethrone.nemesis.fault_types.backends import STEP_DOWN
from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnServers


class StepDownFault(OnServers):
    name = "step-down"
    doc = "The server is asked to give up its leadership."
    backends = (STEP_DOWN,)
    effect = "-"
    others = (FaultTemplate(name, "leader", low=0.02, high=0.1), FaultTemplate(name, "elected", low=0.02, high=0.1))
    hits_services = False
    request = {"do": "step-down"}
    start_verbs = ("is asked to step down", "are asked to step down")
    stop_verbs = ("may lead again", "may lead again")
    default_use = DefaultUse.ALWAYS
    simulation = "StepDownRequest"
