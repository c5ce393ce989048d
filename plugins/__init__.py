"""The features that are not part of the core, one folder each. Start at a folder's `plugin.py`."""
