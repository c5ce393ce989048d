"""Onethrone: a fault-injection harness for leader election.

`onethrone.harness`, `onethrone.nemesis`, `onethrone.checker` and `onethrone.node` are the four folders at the top of
the repository.  They are internal, and may change in any release.
"""
