"""Which faults a run on hosts gets, and when: from a schedule, or at the request of a test."""
