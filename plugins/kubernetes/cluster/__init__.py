"""Talks to the Kubernetes cluster: installs the system, and turns its pods into hosts.

kubectl                                        runs `kubectl`
consent, preflight, coordinators               whether a plan may and can run here
install, fresh_namespace, manifests, startup   install the user's system, and wait for it
own_pods, agent_image, lifetime_on_host        Onethrone's own pods
pods, host_names, hosts, network               turn the user's pods into hosts
traits, probes, start_rules, secret_values     read their specs and Secrets
kubelet, leader_claims                         what happens to them, and which of them leads
"""
