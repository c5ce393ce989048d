"""Checks a run that is still in progress, so that it knows when to continue or stop. Start at `watch`.

live_table            the table of facts so far
certain_failures      the failures that are already certain
stuck_members         what the run has already waited for in vain
recovery_conditions   what plug-ins make a run wait for
"""
