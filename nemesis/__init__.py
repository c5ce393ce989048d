"""What goes wrong: faults as data, schedules of faults, and the injector that applies them on a host."""

SEED_MAX = 2**31 - 1
"""Maximum of every seed: a run's, a plan's, a simulation's."""
