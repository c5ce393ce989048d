"""Systems under test that are described in a TOML file, for people who do not want to write Python."""
