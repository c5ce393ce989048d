"""Asks a lock service who holds its locks. There is one module for each protocol."""
