"""Removes from hosts what runs left there that were killed; `nemesis.injector.leftovers` says what that is."""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping

from onethrone.harness import HostError
from onethrone.harness.common import pyz
from onethrone.harness.hosts.injector_client import ARCHIVE
from onethrone.harness.hosts.privileges import SharedFolder, privilege_of
from onethrone.harness.hosts.program_store import ProgramStore
from onethrone.harness.hosts.ssh.remote import Remote

DEADLINE_S = 120.0


def clean(remote: Remote, directory: str, *, force: bool = False) -> Mapping[str, Mapping[str, str]]:
    """Remove the folders of killed runs below `directory`, and by `force` those of all runs.

    The programs that no remaining run uses go, too.

    Returns, by name, those that are `gone`, `live`, perhaps `needed`, or `stuck`, and why.  Raises HostError.
    """
    remote.measure()
    name = f"clean-{secrets.token_hex(4)}"
    privilege = privilege_of(remote)
    folder = SharedFolder(remote, privilege, f"{directory}/{name}", deadline_s=DEADLINE_S)
    try:
        folder.make()
        remote.put(pyz.build("onethrone.nemesis.injector", compiled=True), f"{folder.path}/{ARCHIVE}")
        # Not in a folder like those of runs, or it would remove itself.
        folder.run('rmdir "$1/injector"')
        options = f"--slowness {remote.slowness:g}{' --force' if force else ''}"
        output = folder.run(f'python3 "$1/{ARCHIVE}" clean --dir "$(dirname -- "$1")" {options}')
        outcome: dict[str, dict[str, str]] = json.loads(output.splitlines()[-1])
        outcome["gone"] |= {f"programs/{tree}": "" for tree in ProgramStore(remote, privilege, directory).clean()}
    except (ValueError, LookupError, TypeError) as error:
        raise HostError(remote.name, f"cannot parse the host's reply: {error}") from None
    finally:
        folder.remove()
    return outcome
