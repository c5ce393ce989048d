"""Fault injection: fault types, schedules of faults, and the injector that applies faults on a host.

faults, fault_types/                   what a fault is
targets, target_lists, grudges         which hosts and links it hits
limits, membership_validation          which faults are forbidden or impossible
schedule, schedule_cursor, scheduler   when faults start and stop
script, scenario, scenarios, pairs     the sequences of faults that expose bugs
sweep                                  every single fault, and a probe for silent damage after it
dns_rounds, member_rounds              such sequences for DNS faults and membership changes
generator, templates                   a schedule from a seed
recording                              a schedule from the faults that a test injected
injector/                              the program on each host
extensions                             looks up what plug-ins add
formatting                             text for messages
"""

SEED_MAX = 2**31 - 1
"""The largest seed that a run, a plan or a simulation accepts."""
