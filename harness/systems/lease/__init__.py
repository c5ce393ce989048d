"""Elections through a lease: candidates, and the store in which they keep it."""
