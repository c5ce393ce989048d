"""Everything behind `onethrone import`, which turns the logs of a real incident into a run (docs/incidents.md).

importer          reads the logs, and writes a run's folder with a history and a guessed schedule
analysis          finds the leaders, the outages and their causes in that history
report            presents the findings, and compares the incident with a run that repeats it
command, api      `onethrone import` and `onethrone.import_logs`
imported          the field of the `run` op that says where the logs came from
log_formats       interprets what a system's log format reports
guessed_release   picks the release for repeating the incident
"""
