"""Bisection: runs a failing schedule with several releases of a system, to find the one that made the difference."""
