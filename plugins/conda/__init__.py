"""Fetches programs from conda-forge.

The core calls `program_source`. `conda` does the work, with `conda_solver` as its child process.
"""
