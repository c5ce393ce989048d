"""What a run on Kubernetes does while it is in progress. `plugins.kubernetes` installs the pods."""
