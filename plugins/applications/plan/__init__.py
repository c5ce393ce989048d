"""The keys of a plan that describe applications, and their validation."""
