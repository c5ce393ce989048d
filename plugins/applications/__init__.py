"""Tests the user's application through the failovers of its database."""
