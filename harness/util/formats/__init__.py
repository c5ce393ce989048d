"""Reads and writes general formats: TOML files (`toml`), durations (`durations`), and zipped programs (`pyz`)."""
