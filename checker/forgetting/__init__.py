"""Separates the damage that a data fault did from the bugs of the system (docs/judging.md, "Data faults").

`record` collects who forgot when, and who led.  `judge` decides what that explains.  Both run only if the history has a
fault with the effect `data`.  `checker.cluster_state` covers the time in which such a server has not rejoined.
"""
