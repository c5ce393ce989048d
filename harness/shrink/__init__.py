"""Shrinking: the smallest schedule that still breaks the same promise, in the simulator.

shrunk = shrink(Path("results/latest"), Path("small"), say=print)
shrunk.faults, shrunk.story, shrunk.test

run         the whole of it
search      makes a case smaller by the steps of `smaller`
failing     whether a case still fails; `on_hosts` finds out there
case_file   a failing case as a file
narrative   what happened, in words
emitted     the pytest file
"""

from onethrone.harness.shrink.run import NotReproduced, ShrinkResult, shrink

__all__ = ["NotReproduced", "ShrinkResult", "shrink"]
