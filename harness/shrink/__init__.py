"""Shrinking: a search in the simulator for the smallest schedule that still breaks the same promise.

    result = shrink(Path("results/latest"), Path("small"), log=print)
    result.faults, result.story, result.test

The modules:

    run            from a run folder to the folder of its smallest case
    search         delta debugging: keeps the smallest failing case, and tries smaller ones
    passes         what "smaller" means, and the simplifications of a schedule
    predicate      whether a case still fails
    case_file      a failing case as a JSON file
    test_template  a failing case as a pytest file
"""

from onethrone.harness.shrink.run import NotReproduced, ShrinkResult, shrink

__all__ = ["NotReproduced", "ShrinkResult", "shrink"]
