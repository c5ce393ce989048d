"""Programs that land on hosts, as one `.pyz` file each: the same bytes from the same sources, on any machine.

The SHA-256 of an archive is the name under which hosts keep it, so that it is sent once.  Therefore nothing of the
machine or the moment goes into it: names are sorted, dates are 1980, permissions are fixed, nothing is compressed (zlib
versions differ), and only `.py` files are taken.

    data = build("onethrone.node")  ->  the bytes of `python3 onethrone-node.pyz serve ...`

Python keeps no bytecode of an archive's modules, so a host compiles them at each start.  A `compiled` archive spares it
that, if its Python is of our version; any other Python uses the sources.  Such an archive differs between machines, but
its file `digest` does not: that is a hash of the sources.
"""

from __future__ import annotations

import functools
import hashlib
import importlib.util
import io
import marshal
import zipfile
from collections.abc import Mapping
from pathlib import Path

from onethrone.harness import UsageError

SHEBANG = b"#!/usr/bin/env python3\n"
_EPOCH = (1980, 1, 1, 0, 0, 0)
_MAIN = "import sys\n\nfrom {package}.__main__ import main\n\nsys.exit(main())\n"


def build(package: str, *, compiled: bool = False) -> bytes:
    """An archive that runs `main()` of `<package>.__main__`, with all modules of that package.

    `package` is dotted ("onethrone.nemesis.injector"): the packages above it are empty in the archive.
    """
    spec = importlib.util.find_spec(package)
    if spec is None or not spec.submodule_search_locations:
        raise UsageError(f"{package}: cannot build an archive, because there is no such package")
    folder = Path(spec.submodule_search_locations[0])
    top = folder.parents[package.count(".")]
    names = {path.relative_to(top).as_posix(): path.read_bytes() for path in folder.rglob("*.py")}
    names |= {f"{above.as_posix()}/__init__.py": b"" for above in folder.relative_to(top).parents if above.name}
    digest = hashlib.blake2b(b"".join(names[name] for name in sorted(names)), digest_size=8).hexdigest()
    if compiled:
        names |= {f"{name}c": _bytecode(name, source) for name, source in names.items()}
    return pack({**names, "digest": digest.encode(), "__main__.py": _MAIN.format(package=package).encode()})


@functools.cache
def _bytecode(name: str, source: bytes) -> bytes:
    """A `.pyc` file that Python does not compare with its source (PEP 552)."""
    code = compile(source, name, "exec", dont_inherit=True, optimize=0)
    return importlib.util.MAGIC_NUMBER + b"\1\0\0\0" + importlib.util.source_hash(source) + marshal.dumps(code)


def pack(names: Mapping[str, bytes]) -> bytes:
    """An archive of these files, which runs its `__main__.py`."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_STORED) as archive:
        for name in sorted(names):
            info = zipfile.ZipInfo(name, _EPOCH)
            info.create_system = 3
            info.external_attr = 0o644 << 16
            archive.writestr(info, names[name])
    return SHEBANG + buffer.getvalue()
