"""The plan that `onethrone campaign --init` writes: every key, with its default."""

from __future__ import annotations

TEMPLATE = """\
# A campaign of Onethrone.  You may leave out any key: this file shows the defaults.
#   onethrone campaign {path} --for 8h
#   onethrone campaign --resume

name = "campaign"             # the campaign's folder is results/<name>/<UTC time>/
seed = 0                      # the first seed; runs and searches take the next ones
length = "8h"                 # --for overrides it
lease_s = 30.0                # how long a host keeps its faults after it loses contact with its run
triggers = 0.0                # on hosts, the probability that a fault waits for an event (docs/triggers.md)
report_s = 60.0               # seconds between two versions of the report
fail_on_reported_errors = false  # true: errors that the servers report make the campaign invalid

[hosts]                       # runs on hosts
ensembles = ["lab:5"]         # side by side: "lab:N" makes N hosts here, "n1,n2,n3" are your own; []: no runs on hosts
ssh_config = ""               # the OpenSSH config for your own hosts
allowed = []                  # your own hosts that faults may hit: all that "ensembles" names, or nothing runs there
never = []                    # of these, hosts on which no fault does anything
# max_down = 1                # no fault starts that would leave more servers down; by default, no limit
network = ""                  # where they reach each other, as in "10.99.0.0/24"; "": found by trying
addresses = {{}}                # or one for each host, as in {{ n1 = "10.99.0.1" }}
ssh = "paramiko"              # "openssh": connect with the system's `ssh`, which obeys every line of its config
directory = "/var/lib/onethrone"

[simulator]                   # at the same time, on this machine
processes = 1                 # 0: no simulation
search = "guided"             # or "random": seeds alone (docs/search.md)
batch = 1000                  # runs that a process makes with one target, size and fault set
limit_s = 60.0                # simulated seconds of a random seed's run

[fault_sets]                  # the kinds of fault to draw (docs/faults.md)
all = []                      # every kind that the hosts can do
crashes = ["kill", "stop", "host-kill", "pause"]
network = ["partition", "flap", "loss", "rate", "slow"]
time = ["clock", "pause", "kill"]

[[targets]]                   # a system under test; each run takes one target, one size, one fault set
name = "plain"
share = 1                     # how often, relative to the shares of other targets
on = ["hosts", "simulator"]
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
# workload = {{ workers = 3, rate_per_s = 10.0 }}             # what clients do; the rate of all together
# bounds = {{ convergence_s = 0.0, stepping_down_s = 0.0 }}   # seconds; 0 is the bound that the system claims
#
# [[targets]]                                                  # a planted bug, to test the harness itself
# name = "planted"
# ensemble = {{ bug = "half-quorum" }}
# expect = "violation"                                        # finding it does not make the campaign invalid
#
# [[targets]]
# name = "zookeeper"
# system = "zookeeper"
# on = ["hosts"]
# fault_sets = ["crashes", "network"]

[time]                        # of a run on hosts
# limit_s = 60.0              # warm-up, faults and recovery; by default 60, or what the system needs (NATS: 180)
start_s = 60.0
collect_s = 60.0

[canary]                      # a planted bug; until it is detected, the verdict is unknown at best
bug = "half-quorum"
every = 100                   # runs on hosts between two canaries; in the simulator, 50 times as many

[deadlines]                   # seconds after which a process is stopped, and its history judged
hosts_s = 180.0               # to make, check and connect the hosts
slack_s = 60.0                # beyond the planned length of a run
end_s = 60.0                  # from SIGTERM to SIGKILL
seed_s = 120.0                # one simulated run
judge_s = 600.0
replay_s = 600.0
shrink_s = 600.0

[notify]                      # a webhook (docs/campaigns.md)
url = ""                      # "": none; "$NAME": from the environment
on = ["first-failure", "end"]

[budget]
disk_mb = 20000.0             # for everything that the campaign keeps
free_mb = 1000.0              # to leave free on the disk

[retention]                   # failing runs on hosts are always kept complete
passing = 40                  # passing runs on hosts to keep, compressed
failing_seeds = 5             # folders of simulated runs to keep for each failure
"""
