"""Finds the files on this machine that an application's command needs.

The user names a command, and perhaps some uploads. `with_files` turns both into `ApplicationPlan.files`, by the same
rules as for `--candidate` (`harness.systems.lease.required_files`). For `node client.js` in /srv/shop, that is:

    [applications.files]
    "client.js" = "/srv/shop/client.js"
    node_modules = "/srv/shop/node_modules"
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from onethrone.harness import UsageError, joined
from onethrone.harness.formats.toml import Problem
from onethrone.harness.plan.application import ApplicationPlan
from onethrone.harness.systems.lease.from_options import split_scripts_and_uploads
from onethrone.harness.systems.lease.required_files import RequiredFiles


def with_files(application: ApplicationPlan, folder: Path, problems: list[Problem], at: str = "") -> ApplicationPlan:
    """Returns the application with everything that its command needs in `files`, and nothing left in `upload`.

    Relative paths start in `folder`. Mistakes are appended to `problems`, for the table `at`. If the application
    already has `files`, as in a saved run, its command is not searched again.
    """
    if not application.command:
        return application
    folder = folder.resolve()
    needs, command, key = RequiredFiles(folder), application.command, "command"
    try:
        if not application.files:
            command = needs.add_command(command)
        key = "upload"
        for path in application.upload:
            needs.add_path(path)
    except UsageError as error:
        problems.append(Problem(at, key, joined(". ", [error.texts["message"], error.texts["remedy"]])))
    scripts, uploads = split_scripts_and_uploads(needs.paths)
    files = {name: os.path.normpath(folder / path) for name, path in (application.files | scripts | uploads).items()}
    return msgspec.structs.replace(application, command=command, upload=(), files=files)
