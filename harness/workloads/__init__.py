"""The clients that read and write during a run, and record their operations in the history."""
