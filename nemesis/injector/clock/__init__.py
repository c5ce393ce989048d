"""Clock faults: skewing the clocks that one server reads, and shifting the host's real clock.

`clocks` skews one server, with the help of `vdso`, `process_memory` and `timed_waits`. `wall_clock` shifts the host.
"""
