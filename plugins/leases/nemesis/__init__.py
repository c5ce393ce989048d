"""The faults and scenarios for lease candidates.

generation, lease_roles        generate the schedule of a lease test
lease_scenarios, lease_pairs   its sequences of faults
view                           their targets
"""
