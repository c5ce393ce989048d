"""TOML systems: systems under test that are defined in a file, without Python."""
