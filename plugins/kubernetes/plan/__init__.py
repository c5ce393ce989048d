"""The keys of a plan that describe pods, and their validation.

`schema` has the keys, `traits` says what they mean for the core, and `copies` saves the files that they name.
"""
