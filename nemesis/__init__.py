"""Fault injection: fault types, schedules of faults, and the injector that applies faults on a host."""

SEED_MAX = 2**31 - 1
"""The largest seed that a run, a plan or a simulation accepts."""
