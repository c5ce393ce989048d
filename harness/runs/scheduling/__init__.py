"""Decides which faults a run on hosts gets and when, either from a schedule or at the request of a test."""
