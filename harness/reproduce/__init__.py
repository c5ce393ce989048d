"""Makes a failure easy to hand over: shrinks it in the simulator or on hosts, and packs it into one file.

`shrink` has the search, and runs it in the simulator. `shrink_on_hosts` runs it on hosts. `pack` leaves out secrets.
"""
