"""`python -m onethrone`, which behaves like the `onethrone` command."""

import sys

if __name__ == "__main__":
    if not sys.flags.safe_path:
        del sys.path[0]  # the working directory: its files, or somebody's unpacked run, must not replace a library

    from onethrone.harness.cli import main

    main()
