"""The facts, guarantees and deadline rules for pods.

`history` and `checks` list what the core gets.

    run_part, kubelet_op, kubelet   Kubernetes in a history, and the facts that follow
    pod_exits, pod_restarts         servers that exited, or that a probe killed
    pod_startup, stuck_pods         pods that their own manifests kept from coming back
    marked_leaders, voter_counts    a leader known only by a label or Lease, and voters that change
    verdict_part                    what the verdict says
    watch, scenario_evidence        what a running test waits for, and which scenarios hit
"""
