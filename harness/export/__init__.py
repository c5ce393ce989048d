"""Runs in the formats of other tools.  `docs/report.md` describes each format."""
