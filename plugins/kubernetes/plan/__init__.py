"""The keys of a plan that describe pods, and their validation."""
