"""The servers' logs on the run's clock, and the lines that the page includes."""
