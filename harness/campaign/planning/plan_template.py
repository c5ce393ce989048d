"""The plans that `onethrone campaign --init` writes: a short one for the user's systems, or one with every key."""

from __future__ import annotations

import json
import re
from typing import Any

from onethrone.harness.common.toml import Document

_LISTED_MAX = 7
"""Maximum number of targets that get a line each."""
_COMMENTS = {
    "name": "its folder is results/<name>/<UTC time>/",
    "seed": "the first seed; change it to get other faults",
    "ensembles": 'hosts made here, or your own: ["n1,n2,n3"], with ssh_config and allowed',
    "system": "with settings: { NAME = { KEY = VALUE } }",
    "servers": "sizes of the cluster, in turns",
}


def short_plan(document: Document, path: str) -> str:
    """The text of a plan of a few keys.  Tables other than `[hosts]` and a single target take one line each."""
    keys, tables = dict(document), []
    if len(keys["targets"]) == 1:
        tables = ["", "[hosts]", *_lines(keys.pop("hosts")), "", "[[targets]]", *_lines(keys.pop("targets")[0])]
    heading = f"# Run it with `onethrone campaign {json.dumps(path)[1:-1]}`.  docs/campaigns.md has the other keys."
    return "\n".join([heading, *_lines(keys), *tables, ""])


def _lines(table: Document) -> list[str]:
    lines = []
    for key, value in table.items():
        line = f"{key} = {_inline(value)}"
        if key == "targets" and len(value) <= _LISTED_MAX:
            line = "\n".join(["targets = [", *(f"    {_inline(target)}," for target in value), "]"])
        lines.append(f"{line:<28}  # {_COMMENTS[key]}" if key in _COMMENTS else line)
    return lines


def _inline(value: Any) -> str:
    """A value in TOML, on one line."""
    if isinstance(value, dict):
        keys = {key: key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _inline(key) for key in value}
        return f"{{ {', '.join(f'{keys[key]} = {_inline(item)}' for key, item in value.items())} }}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_inline, value))}]"
    return json.dumps(value, ensure_ascii=False)


TEMPLATE = """\
# A campaign on Onethrone's own server.  You may leave out any key: this file shows the defaults.
# To test your system instead, name it under [[targets]], or write a short plan: onethrone campaign --init --system NAME
#   onethrone campaign {path} --for 8h
#   onethrone campaign --resume

name = "campaign"             # the campaign's folder is results/<name>/<UTC time>/
seed = 0                      # the first seed; runs and searches take the next ones
length = "8h"                 # --for overrides it
heal_after_s = 30.0           # how long a host keeps its faults after it loses contact with its run
# low_thresholds = false      # of snapshots and batches, if the system states any; by default, in half of the runs
report_s = 60.0               # seconds between two versions of the report
fail_on_reported_errors = false  # true: errors that the servers report make the campaign invalid

[hosts]                       # runs on hosts
ensembles = ["lab:5"]         # side by side: "lab:N" makes N hosts here, "n1,n2,n3" are your own; []: no runs on hosts
# jobs = 4                    # labs side by side; by default, as many as this machine carries
ssh_config = ""               # the OpenSSH config for your own hosts
allowed = []                  # your own hosts that faults may hit: all that "ensembles" names, or nothing runs there
never = []                    # of these, hosts on which no fault does anything
# max_down = 1                # no fault starts that would leave more servers down; by default, no limit
network = ""                  # where they reach each other, as in "10.99.0.0/24"; "": found by trying
addresses = {{}}                # or one for each host, as in {{ n1 = "10.99.0.1" }}
ssh = "paramiko"              # "openssh": connect with the system's `ssh`, which obeys every line of its config
directory = "/var/lib/onethrone"

[fault_sets]                  # the kinds of fault to draw (docs/faults.md)
all = []                      # every kind that the hosts can do
# crashes = ["kill", "stop"]  # a set has only the scenarios that its kinds allow

[[targets]]                   # a system under test; each run takes one target, one size, one fault set
name = "plain"
share = 1                     # how often, relative to the shares of other targets
servers = [5, 3]
fault_sets = []               # [] is all of them

[targets.system.onethrone]    # as in the plan of a run; or, with the system's own defaults: system = "onethrone"
tick_ms = 500
init_limit = 4
sync_limit = 2
max_notification_interval_ms = 1000

# [[targets]]
# name = "observed"
# servers = [5]
# system = {{ onethrone = {{ tick_ms = 300 }} }}
# ensemble = {{ observers = ["n5"] }}
# workload = {{ workers = 3, rate_per_s = 50.0 }}             # what clients do; the rate of all together
# deadlines = {{ convergence_s = 0.0, stepping_down_s = 0.0 }}   # seconds; 0 keeps the system's own deadline
#
# [[targets]]                                                  # a planted bug, to test the harness itself
# name = "planted"
# ensemble = {{ bug = "half-quorum" }}
# expect = "violation"                                        # finding it does not make the campaign invalid
#
# [[targets]]
# system = "zookeeper"                                        # any other system runs on hosts only
# limit_s = 600.0                                             # the length of its runs, in place of that in [time]

[time]                        # of a run on hosts
# limit_s = 120.0             # warm-up, faults and recovery; by default 120, or what the system's bounds need
# speedup = 10                # of each target's fast twin; 1: no twins; by default, what each system allows
# start_timeout_s = 300.0     # for a slow boot; by default as long as health checks allow, and at least 60
collect_s = 60.0

[canary]                      # a planted bug; until it is detected, the verdict is unknown at best
bug = "half-quorum"
every = 100                   # runs on hosts between two canaries

[shrink]                      # the first of each failure of a real system is run again and shrunk on its hosts
share = 0.5                   # of the campaign's length, for all failures together; 0: never
limit_s = 1800.0              # for each failure

[deadlines]                   # seconds after which a process is stopped, and its history judged
hosts_s = 180.0               # to make, check and connect the hosts
slack_s = 60.0                # beyond the planned length of a run
end_s = 60.0                  # from SIGTERM to SIGKILL
check_s = 600.0
replay_s = 600.0
shrink_s = 600.0

[notify]                      # a webhook (docs/campaigns.md)
url = ""                      # "": none; "$NAME": from the environment
on = ["first-failure", "end"]

[budget]
disk_mb = 20000.0             # for everything that the campaign keeps
free_mb = 1000.0              # to leave free on the disk

[retention]                   # runs that the report points to are always kept
passing = 40                  # passing runs on hosts to keep, compressed
failing = 10                  # whole runs on hosts to keep for each failure, and of unknown runs
"""
