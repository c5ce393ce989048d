"""The Python API, used as its users do."""
