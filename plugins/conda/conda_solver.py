"""The child process of `plugins.conda.conda`.  Its argument is a request in JSON, and it prints the answer.

The answer always has the package's `releases`.  If the request has a `folder`, and its `version` exists, the release is
installed there, and the answer also has its `version` and `sha256`.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import sys
from pathlib import Path
from typing import Any

import rattler

from onethrone.harness.systems.packages.program_cache import DEADLINE_S, tree_name
from onethrone.harness.util.filesystem.user_dirs import PROGRAM_LINKS


async def answer(request: dict[str, str]) -> dict[str, Any]:
    """Lists the package's releases, and installs the requested release if the request has a `folder`."""
    package, version = request["package"], request.get("version")
    channels, subdirs = [rattler.Channel(request["channel"])], [request["subdir"], "noarch"]
    gateway = rattler.Gateway(cache_dir=Path(request["cache"]))
    groups = await gateway.query(channels, subdirs, [package], recursive=False)  # type: ignore[arg-type]
    records = sorted((record for group in groups for record in group), key=lambda record: record.version)
    releases = list(dict.fromkeys(str(record.version) for record in records if str(record.version)[0].isdigit()))
    if "folder" not in request or not releases or version not in ("", *releases):
        return {"releases": releases}
    host = {"__unix": "0", "__linux": "5.10", "__glibc": request["glibc"]}
    solution = await rattler.solve(
        channels,
        [f"{package}=={version}" if version else package],
        gateway=gateway,
        platforms=subdirs,  # type: ignore[arg-type]
        virtual_packages=[
            rattler.GenericVirtualPackage(rattler.PackageName(name), rattler.Version(number), rattler.BuildString("0"))
            for name, number in host.items()
        ],
    )
    hashes = sorted(f"{record.file_name} {(record.sha256 or record.md5 or b'').hex()}\n" for record in solution)
    sha256, folder = hashlib.sha256("".join(hashes).encode()).hexdigest(), Path(request["folder"])
    await rattler.install(
        solution,
        folder,
        cache_dir=folder.with_name("packages"),
        platform=rattler.Subdir(request["subdir"]),
        execute_link_scripts=False,
        show_progress=False,
        alternative_target_prefix=f"{PROGRAM_LINKS}/{tree_name(package, sha256)}",
    )
    installed = next(record for record in solution if record.name.normalized == package.lower())
    return {"releases": releases, "version": str(installed.version), "sha256": sha256}


def main(request: str) -> int:
    """Handles a JSON request, prints the answer or the error, and returns the exit status."""
    try:
        # The parent has the same deadline, but it may have been killed.
        print(json.dumps(asyncio.run(asyncio.wait_for(answer(json.loads(request)), DEADLINE_S))), flush=True)
    except Exception as error:  # noqa: BLE001 - rattler's errors have no common class
        print(str(error) or type(error).__name__, file=sys.stderr, flush=True)
        return 1
    return 0


if __name__ == "__main__":
    os._exit(main(sys.argv[1]))  # rattler's threads can crash an interpreter that is shutting down
