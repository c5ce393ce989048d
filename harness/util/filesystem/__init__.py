"""Works with files on the controller's machine.

files        reads files safely, and writes them atomically
provenance   finds out whether this user wrote a file, which decides whether it is trusted
user_dirs    the user's folders for files that are kept between runs
"""
