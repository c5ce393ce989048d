"""Fault injection: fault types, schedules of faults, and the injector that applies faults on a host.

faults, fault_types/, targets, grudges      what a fault is, and which hosts and links it hits
schedule, schedule_cursor, scheduler        when faults start and stop
script, scenario, scenarios, pairs          the sequences of faults that expose bugs
generator, templates                        a schedule from a seed
injector/                                   the program on each host
extensions                                  looks up what plug-ins add
"""

SEED_MAX = 2**31 - 1
"""The largest seed that a run, a plan or a simulation accepts."""
