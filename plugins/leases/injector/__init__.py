"""Records who holds the locks of a lock service. Standard library only, Python 3.9."""
