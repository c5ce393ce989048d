"""A server's files: their syncs, their space, and what a power cut or a fault leaves of them."""
