"""Runs in the formats of other tools.  `docs/exporting.md` describes each format."""
