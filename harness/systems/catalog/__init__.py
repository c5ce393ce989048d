"""The systems that are described by files.  README.md says which file holds what."""
