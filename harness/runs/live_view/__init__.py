"""The live view of a run in progress.

`watcher` reads the history as it grows, `status` summarizes it, and `screen` draws it in a terminal. All three only
read, so they cannot affect the run.
"""
