"""Tests a system on the user's Kubernetes cluster, where each member pod becomes a host (docs/kubernetes.md)."""
