"""The catalog of planted bugs: real bugs of election protocols, one per file.

    load("half-quorum")  ->  the class `HalfQuorum`, to be used in place of `Server`

To add the bug `half-quorum`, create `half_quorum.py` with:

*   a subclass of `Server` that is named after the file (`HalfQuorum`) and overrides as little as possible;
*   a module docstring. Its first paragraph says what is wrong, and is shown to users. The rest describes the impact;
*   `ORIGIN`, the issues or papers that the bug is known from;
*   `GUARANTEE`, the guarantee that the bug must violate. It may violate others as well;
*   `RARE = True`, if it takes hundreds or thousands of seeds to trigger the bug.
"""

from __future__ import annotations

import importlib
import pkgutil
from typing import List, NamedTuple, Tuple, Type

from onethrone.node.protocol.server import Server


class PlantedBug(NamedTuple):
    """A bug of the catalog.  `description` is one sentence."""

    name: str
    server: Type[Server]
    description: str
    origin: Tuple[str, ...]
    guarantee: str
    rare: bool


def names() -> List[str]:
    """Returns the names of all planted bugs, sorted."""
    return sorted(module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__))


def info(name: str) -> PlantedBug:
    """Returns the catalog entry of the bug `name`. Raises KeyError if there is no such bug."""
    if name not in names():
        raise KeyError("unknown planted bug %r; valid names: %s" % (name, ", ".join(names())))
    module = importlib.import_module("onethrone.node.bugs." + name.replace("-", "_"))
    description = (module.__doc__ or "").strip().split("\n\n", 1)[0].replace("\n", " ")
    server_class = getattr(module, name.title().replace("-", ""))
    return PlantedBug(name, server_class, description, module.ORIGIN, module.GUARANTEE, getattr(module, "RARE", False))


def load(name: str) -> Type[Server]:
    """Returns the `Server` subclass that has the bug `name`. Raises KeyError if there is no such bug."""
    return info(name).server
