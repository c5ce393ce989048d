"""Runs pip for the hosts' Python, with only those of the user's settings that say how to reach an index.

    python -P run_pip.py MARKERS_AS_JSON COMMAND [ARGUMENT...]

This is a program of its own, because importing pip changes the logging of a whole process.
"""

from __future__ import annotations

import contextlib
import json
import os
import runpy
import sys
from typing import Any

KEPT_SETTINGS = (
    *("index-url", "pypi-url", "extra-index-url", "no-index", "find-links", "keyring-provider", "no-input"),
    *("proxy", "no-proxy-env", "cert", "client-cert", "trusted-host", "use-deprecated"),
    *("timeout", "default-timeout", "retries", "resume-retries", "cache-dir", "no-cache-dir"),
)
"""Every other setting, such as `user`, `constraint` or `quiet`, is meant for the user's own installations."""


def drop_other_settings(command: str) -> None:
    """Replaces pip's files and variables with variables for `KEPT_SETTINGS`. The pip of a build inherits those."""
    from pip._internal.configuration import Configuration
    from pip._internal.exceptions import ConfigurationError

    configuration = Configuration(isolated=False)
    try:
        configuration.load()
    except ConfigurationError as error:
        sys.exit(f"ERROR: {' '.join(str(error).split())}")
    kept = {"PIP_CONFIG_FILE": os.devnull}
    # A later section wins. `install` always counts, so that we list the releases of the index that we install from.
    for section in ("global", "install", command, ":env:"):
        for name in KEPT_SETTINGS:
            with contextlib.suppress(ConfigurationError):  # it is not set
                if value := configuration.get_value(f"{section}.{name}"):
                    kept[f"PIP_{name.upper().replace('-', '_')}"] = value
    if "legacy-certs" in kept.pop("PIP_USE_DEPRECATED", ""):  # its other value chooses an older resolver
        kept["PIP_USE_DEPRECATED"] = "legacy-certs"
    for variable in [name for name in os.environ if name.startswith("PIP_") or name == "FORCE_COLOR"]:
        del os.environ[variable]
    os.environ.update(kept)


def use_markers(markers: dict[str, str]) -> None:
    """Makes conditional dependencies see these environment markers.

    pip's own `--python-version` and `--platform` do not apply to markers. uv's do, but uv ignores the user's
    configuration of pip, such as a mirror.
    """
    from pip._vendor.packaging.markers import Marker

    evaluate = Marker.evaluate

    def evaluate_for_host(self: Marker, environment: Any = None, *arguments: Any, **keywords: Any) -> bool:
        return evaluate(self, {**(environment or {}), **markers}, *arguments, **keywords)

    Marker.evaluate = evaluate_for_host  # type: ignore[method-assign]


if __name__ == "__main__":
    use_markers(json.loads(sys.argv.pop(1)))
    drop_other_settings(sys.argv[1])
    runpy.run_module("pip", run_name="__main__", alter_sys=True)
