"""Describes the fault. `on_host` applies it."""

from onethrone.nemesis.fault_types.interface import FaultTemplate, OnServers


class ForgetNeighbors(OnServers):
    name = "forget-neighbors"
    doc = "The host loses its ARP cache, and must look up its peers again."
    effect = "-"
    request = {"do": "flush-neighbors"}
    start_verbs = ("loses its ARP cache", "lose their ARP caches")
    stop_verbs = ("is left alone", "are left alone")
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "all"))
