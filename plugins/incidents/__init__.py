"""Everything behind `onethrone import`, which turns the logs of a real incident into a run (docs/incidents.md).

importer   reads the logs, and writes a run's folder with a history and a guessed schedule
analysis   finds the leaders, the outages and their causes in that history
report     presents the findings, and compares the incident with a run that repeats it
"""
