"""The catalog of planted bugs: real ones of election protocols, one file each.

    load("half-quorum")  ->  the class, to be used in place of `Server`

A file's class `Bug` is a subclass of `Server` that overrides as little as possible.  Beside it stand `ORIGIN`, the
issues or papers that the bug is known from, and `GUARANTEE`, the promise that it must break.  The docstring says in
its first line what is wrong, and then what comes of it.  A bug may break other promises as well.  `RARE = True`
flags a bug that takes many hundreds of seeds, or thousands.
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
    return sorted(module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__))


def info(name: str) -> PlantedBug:
    """The bug `name`.  Raises KeyError for a name that is not in the catalog."""
    if name not in names():
        raise KeyError("unknown planted bug %r; valid names: %s" % (name, ", ".join(names())))
    module = importlib.import_module("onethrone.node.bugs." + name.replace("-", "_"))
    description = (module.__doc__ or "").strip().split("\n\n", 1)[0].replace("\n", " ")
    return PlantedBug(name, module.Bug, description, module.ORIGIN, module.GUARANTEE, getattr(module, "RARE", False))


def load(name: str) -> Type[Server]:
    """The server with the bug `name`.  Raises KeyError for a name that is not in the catalog."""
    return info(name).server
