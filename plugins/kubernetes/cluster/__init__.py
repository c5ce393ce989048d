"""Talks to the Kubernetes cluster: installs the system, and turns its pods into hosts."""
