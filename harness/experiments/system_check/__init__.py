"""`onethrone system check`: finds the mistakes in the description of a system before a long run does.

`smoke_run` runs the system through a few fixed faults, and inspects the history.  `logs` parses the servers' logs
once more, line by line, and needs no hosts.  Both yield `findings`.
"""
