"""The code on `docs/writing-a-fault.md`, run as it stands there."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from onethrone.harness.simulator.fault_models import FAULT_MODELS
from onethrone.nemesis.faults import KINDS
from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "writing-a-fault.md"


@contextmanager
def registered_kind() -> Iterator[str]:
    """Register the page's kind of fault and its model for the duration of the block, and yield its name."""
    kinds, fault_models = dict(KINDS), dict(FAULT_MODELS)
    source = "\n\n".join(re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL))
    future = "from __future__ import annotations\n"
    try:
        exec(compile(future + source.replace(future, ""), str(PAGE), "exec"), {"__name__": "written"})
        [name] = KINDS.keys() - kinds.keys()
        yield name
    finally:
        for registry, before in ((KINDS, kinds), (FAULT_MODELS, fault_models)):
            registry.clear()
            registry.update(before)  # type: ignore[arg-type]
