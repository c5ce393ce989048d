"""What a run on Kubernetes does while it is in progress. `harness.kubernetes` installs the pods."""
