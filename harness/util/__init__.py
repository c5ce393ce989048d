"""Files, processes, formats and the terminal. Nothing here knows what a cluster is.

Next to those four packages, `secret_detection` guesses which values are secrets, and `masking` hides them in output.
"""
