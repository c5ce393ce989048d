"""Aligns the server logs with the run's clock, and selects the lines that the page includes."""
