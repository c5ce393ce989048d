"""Helpers that every other package may use: signals, files, exit codes, TOML, durations, progress, the terminal."""
