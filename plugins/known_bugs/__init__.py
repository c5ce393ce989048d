"""Recognizes the bugs that Onethrone has already found."""
