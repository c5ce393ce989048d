"""Decides which faults a run on hosts gets and when, either from a schedule or at the request of a test.

run_schedule                      load or generate a schedule, and review it
nemesis_driver, driver_rules      execute it
rejoins, failure_watch            when to wait for a server, and when to stop early
live_faults, live_nemesis         validate and execute the faults that a test requests
"""
