"""The built-in systems that are defined by TOML files, one folder per system. README.md explains the files."""
