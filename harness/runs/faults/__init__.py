"""The controller's part in applying a fault to hosts.

fault_router                 sends each request to an injector, or to a module in the next row
loads, moves, power_faults   bursts of writes, new IP addresses, and faults of whole hosts
rejoin_checks                whether a server can keep running after a data fault
"""
