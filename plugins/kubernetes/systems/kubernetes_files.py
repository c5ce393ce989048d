"""Recognizes Kubernetes manifests and Helm charts, so that an error can show the plan that tests them.

A chart's templates are not valid YAML, so files are searched for keys instead of being parsed.
"""

from __future__ import annotations

import contextlib
import gzip
import json
import os
import re
import zlib
from itertools import islice
from pathlib import Path

from onethrone.errors import UsageError

HEAD_BYTES = 1 << 20
"""Maximum number of bytes that are read from a file, after decompression."""
FOLDERS_MAX, FILES_MAX = 50, 200
"""Maximum number of folders that are searched, and of files that are read in them."""

_CHART, _KUSTOMIZATION = "a Helm chart", "a Kubernetes kustomization"
_BY_NAME = {
    "Chart.yaml": _CHART,
    **dict.fromkeys(("kustomization.yaml", "kustomization.yml", "Kustomization"), _KUSTOMIZATION),
}
_MANIFESTS = (".yaml", ".yml", ".json")
_REMEDY = """Save a plan like this as k8s.toml:
      system = "etcd"         # the server in your pods (see `onethrone list systems`)
      [kubernetes]
      {source}
      members = "app=etcd"    # the label selector of those pods
  Then run `onethrone run --plan k8s.toml --allow-context YOUR_CONTEXT` (see docs/kubernetes.md)."""


def refuse(path: str | Path) -> None:
    """Raises UsageError if this file or folder is meant for Kubernetes. The path need not exist."""
    describe = _describe_folder if os.path.isdir(path) else _describe_file
    if what := describe(Path(path)):
        remedy = _REMEDY.format(source=_plan_line(Path(path), what))
        raise UsageError(f"this is {what}, which needs a plan and a Kubernetes cluster", where=str(path), remedy=remedy)


def _plan_line(path: Path, what: str) -> str:
    """Returns the line of a `[kubernetes]` table that installs `path`, which `what` describes."""
    if "Helm" in what:
        charts = [folder for folder in (path, *path.parents[:2]) if os.path.isfile(folder / "Chart.yaml")]
        chart = path if path.suffix.endswith("gz") else next(iter(charts), Path("YOUR_CHART"))
        return f'chart = {json.dumps(str(chart))}    # if needed, add values = ["FILE"]'
    return f"manifests = [{json.dumps(str(path.parent if path.name in _BY_NAME else path))}]"


def _describe_folder(folder: Path) -> str:
    """Returns a phrase like "a folder with a Helm chart (Chart.yaml)", or "" if it has no Kubernetes file."""
    paths = []
    for parent, folders, names in islice(os.walk(folder), FOLDERS_MAX):
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        paths += [Path(parent, name) for name in names if name in _BY_NAME or name.endswith((*_MANIFESTS, ".tgz"))]
    paths.sort(key=lambda path: (path.name not in _BY_NAME, len(path.parts), path))
    for path in paths[:FILES_MAX]:
        if what := _describe_file(path):
            return f"a folder with {what} ({path.relative_to(folder)})"
    return ""


def _describe_file(path: Path) -> str:
    """Returns what kind of Kubernetes file this is, such as "a Helm chart", or "" if it is not one."""
    if not os.path.isfile(path):
        return ""
    if path.name in _BY_NAME:
        return _BY_NAME[path.name]
    if path.name.endswith((".tgz", ".tar.gz")):
        return "a packaged Helm chart" if "/Chart.yaml\0" in _head(path) else ""
    text = _head(path) if path.suffix.lower() in _MANIFESTS else ""
    is_in_chart = any(os.path.isfile(folder / "Chart.yaml") for folder in path.absolute().parents[:2])
    is_compose = re.search(r'(?m)^(services|include) *:|"services" *: *\{', text)
    if not text or (is_compose and not (is_in_chart and path.stem == "values")):  # its `configs` may hold a manifest
        return ""
    if all(re.search(rf"""(?m)(^|[{{,])[ -]{{0,8}}["']?{key}["']? *:""", text) for key in ("apiVersion", "kind")):
        return "a Helm chart template" if is_in_chart else "a Kubernetes manifest"
    has_values = "values" in path.stem or re.search(r"(?m)^replicaCount *:", text)
    return "part of a Helm chart" if (is_in_chart or has_values) and "compose" not in path.stem else ""


def _head(path: Path) -> str:
    """Returns the start of a file as text, decompressed if needed.

    Returns "" if the file cannot be read, which leaves it to the caller to report that.
    """
    opener = gzip.open if path.suffix.endswith("gz") else open
    with contextlib.suppress(OSError, EOFError, zlib.error), opener(path, "rb") as file:
        return file.read(HEAD_BYTES).decode("utf-8-sig", errors="replace")
    return ""
