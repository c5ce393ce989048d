"""The faults and scenarios for pods.

`delete_pod` is a fault type, `pod_faults` says which others work on pods, and `pod_scenarios` combines them.
"""
