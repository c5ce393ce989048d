"""Removes what killed runs left behind on a host. See `nemesis.injector.leftovers` for what that includes."""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping

from onethrone.harness import HostError
from onethrone.harness.hosts.injector_archive import injector_archive, restoring_plugins
from onethrone.harness.hosts.privileges import SharedFolder, privilege_of
from onethrone.harness.hosts.program_store import ProgramStore
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.nemesis.injector import ARCHIVE

DEADLINE_S = 120.0


def clean(remote: Remote, directory: str, *, force: bool = False) -> Mapping[str, Mapping[str, str]]:
    """Removes the folders of killed runs under `directory`, and the programs that no remaining run uses.

    With `force`, removes the folders of all runs. Returns the groups `gone`, `live`, `needed` (possibly still in use)
    and `stuck`, each of which maps folder names to reasons. Raises HostError.
    """
    remote.measure()
    name = f"clean-{secrets.token_hex(4)}"
    privilege = privilege_of(remote)
    folder = SharedFolder(remote, privilege, f"{directory}/{name}", deadline_s=DEADLINE_S)
    try:
        folder.make()
        remote.put(injector_archive(restoring_plugins()), f"{folder.path}/{ARCHIVE}")
        # Without this subfolder, ours does not look like a run's folder, so the cleanup does not remove it.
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
