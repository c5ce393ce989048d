"""Fetches images in a process of its own, which may be another user's.  Prints a line of JSON for each.

    python -m tests.plugins.images.fetch '{"FILES_MAX": 10}' IMAGE...

The first argument replaces limits of the workspace and the cache.
"""

from __future__ import annotations

import json
import platform
import sys

from onethrone.harness import UsageError
from onethrone.harness.systems.packages import program_cache
from onethrone.plugins.images import sources, workspace


def main(limits: str, *images: str) -> None:
    for name, value in json.loads(limits).items():
        setattr(workspace if hasattr(workspace, name) else program_cache, name, value)
    for image in images:
        try:
            with sources.fetched(image, platform.machine()) as tree:
                print(json.dumps({"tree": str(tree.path), "packed": str(program_cache.archive(tree))}), flush=True)
        except UsageError as error:
            print(json.dumps({"error": f"{error.message}\n{error.remedy}"}), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
