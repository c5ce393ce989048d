"""Clock faults: skewing the clocks that one server reads, and shifting the host's real clock."""
