"""Prepares a run for sharing, without its secrets.

    inputs       replaces secrets and local files with markers in the plan, the system's files and the test
    evidence     masks those secrets in the history, the verdict and the logs
    packing      does all of that on a copy, and writes the archive (`harness.results.packed_run`)

The run's own folder never changes. `harness.plan.supplies` is the receiver's side.
`harness.util.secret_detection` guesses which values are secrets.
"""
