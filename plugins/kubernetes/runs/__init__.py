"""What a run on Kubernetes does while it is in progress. `plugins.kubernetes.cluster` installs the pods.

platform, activity            what the core calls; start here
connection, finding           connect to the pods, and find their servers
deployment, leader_watch      run the injectors, and watch the pods and the leader
replacements, active_faults   follow a host to its new pod, and repeat its faults there
"""
