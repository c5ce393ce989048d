"""Tests a system on the user's Kubernetes cluster, where each member pod becomes a host (docs/kubernetes.md).

plan/, plan_rules, option_steps   the table `[kubernetes]`, and --allow-context
cluster/                          install the system, and turn its pods into hosts
systems/, runs/                   find the servers in the pods, and follow them during a run
schedules, nemesis/, injector/    the faults for pods
checker/, report/                 what Kubernetes did, and what that means for the verdict
campaign                          repeated runs
packing, regression_test          handing a failure over
"""
