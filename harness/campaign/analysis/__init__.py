"""Computes a campaign's results from its journal: its failures, what it did not test, and its verdict."""
