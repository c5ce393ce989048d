"""Implements `onethrone system check`, which finds mistakes in a system's description before a long run does.

`smoke_run` runs the system through a few fixed faults and inspects the history. `logs` parses the servers' logs again,
line by line, and needs no hosts. Both produce the findings that `plugins.system_files.findings` defines.
"""
