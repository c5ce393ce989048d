"""The output formats of a campaign's results, and the comparison of two campaigns."""
