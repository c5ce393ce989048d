"""Keeps the sender's cluster, and the manifests that a run did not save, out of a pack."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.plan import left_out
from onethrone.harness.reproduce.pack.inputs import InputFile, Inputs, PackAdvice, Packing
from onethrone.harness.util.filesystem import private_files, saved_copies
from onethrone.harness.util.formats import toml
from onethrone.plugins.kubernetes.plan import copies
from onethrone.plugins.kubernetes.plan.schema import FILE_KEYS


class KubernetesPacking(Packing):
    """Handles `[kubernetes]`."""

    def mark_files(self, inputs: Inputs) -> None:
        for plan in inputs.of_kind("plan"):
            _mark_kubernetes_files(inputs, plan)

    def advice(self, run: Path) -> PackAdvice:
        with contextlib.suppress(UsageError):  # a run may lack its plan
            if toml.read(run / "plan.toml").get("kubernetes"):
                note = "the pack does not include container images; the recipient's cluster needs yours and Onethrone's"
                return PackAdvice(notes=[note], options=["--allow-context THEIR_CONTEXT"])
        return PackAdvice()


def _mark_kubernetes_files(inputs: Inputs, plan: InputFile) -> None:
    """Removes the sender's context from `[kubernetes]`, and marks the files that the run did not copy, in place."""
    table = plan.data.get("kubernetes")
    if not isinstance(table, dict):
        return

    def marked(path: str) -> str:
        if not os.path.isabs(path) or "\0" in path:
            return path
        if path != table.get("directory") and not private_files.why_forbidden(path):
            for file in copies.files_in(Path(path)):
                inputs.in_files |= copies.secrets_in(saved_copies.text_of(file))
        return inputs.file_item(Path(path)).marker

    table |= {key: left_out.map_texts(table[key], marked) for key in (*FILE_KEYS, "directory") if key in table}
    for key in ("context", "allowed_cluster", "pull_secret"):  # they name the sender's cluster
        table.pop(key, None)
