"""Bisecting: the schedule of a failing run over releases of its system, until the one that made the difference."""
