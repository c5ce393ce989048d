"""Switches on the planted bug that the environment variable MUTANT names."""

import logging
import os


def differs(name):
    """Whether this bug is on, at a place where correct code would now do something else.  The log helps with a miss."""
    is_on = os.environ.get("MUTANT") == name
    if is_on:
        logging.info("MUTANT made a difference")
    return is_on
