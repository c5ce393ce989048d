"""Searches in the simulator for the smallest schedule that still violates the same guarantee.

    result = shrink(Path("results/latest"), Path("small"), log=print)
    result.faults, result.explanation, result.test

The modules:

    run            takes a run folder, and writes the folder of its smallest case
    search         delta debugging: keeps the smallest failing case, and tries smaller ones
    passes         the ways in which a case can be made smaller
    predicate      decides whether a case still fails
    case_file      saves a failing case as a JSON file
    test_template  saves a failing case as a pytest file
"""

from onethrone.harness.reproduce.shrink.run import NotReproduced, ShrinkResult, shrink

__all__ = ["NotReproduced", "ShrinkResult", "shrink"]
