"""Switches on the planted bug that the environment variable MUTANT names."""

import os


def differs(name):
    """Whether this bug is on.  Call it where correct code would do something else, because it logs that."""
    is_on = os.environ.get("MUTANT") == name
    if is_on:
        print("MUTANT made a difference", flush=True)
    return is_on
