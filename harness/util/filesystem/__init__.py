"""Works with files on the controller's machine.

files          reads files safely, and writes them atomically
private_files  guesses which files hold secrets
provenance     finds out whether this user wrote a file, which decides whether it is trusted
saved_copies   where a run keeps its copies of a system's files
user_dirs      the user's folders for files that are kept between runs
"""
