"""Executes a run on real hosts, from its plan to its verdict."""
