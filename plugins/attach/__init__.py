"""Tests servers that are already running.

plan, plan_rules, traits, campaign              the table `[attach]`, and what it rules out
platform                                        what the core calls during a run; start here
finding, find_server_on_host, script_on_host    find each host's server
configuration, running_releases, client_setup   read its settings and release, and get access for clients
system, spec_part                               describe it to the core
deployment, injector/                           follow its log, inject faults, and restore it
"""
