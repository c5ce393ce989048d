"""Prepares a run for sending: whatever kind of system it tested, its secrets stay here.

    detection    which values look like secrets
    inputs       puts markers for secrets and files into the plan, the system's files and the test
    evidence     masks those secrets in the history, the logs and the report
    packing      does all of that on a copy, and writes the archive (`harness.results.packed_run`)

The run's own folder never changes.  `harness.plan.supplies` is the receiver's side.
"""
