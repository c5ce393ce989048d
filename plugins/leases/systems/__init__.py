"""Leader election through a lease: the candidates, and the lock service in which they keep the lease."""
