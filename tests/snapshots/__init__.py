"""Snapshots of everything that a user reads.  Run `make snapshots` after an intended change, and review the diff.

These tests use only the command line, so that a refactoring cannot break them.  Do not import other product code here.
"""
