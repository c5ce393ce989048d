"""The output formats of a campaign's results."""
