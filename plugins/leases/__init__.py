"""Tests programs that compete for a lease."""
