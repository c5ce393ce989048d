"""Builds the programs that run on hosts as reproducible `.pyz` archives.

Hosts store an archive under its SHA-256, so that it is uploaded only once. The same sources must therefore give the
same bytes on any machine: names are sorted, dates are 1980, permissions are fixed, nothing is compressed (zlib
versions differ), and only `.py` files are included.

    data = build("onethrone.node")  ->  the bytes of `python3 onethrone-node.pyz serve ...`

Python does not cache bytecode for modules in an archive, so a host compiles them at each start. A `compiled` archive
avoids that if the host has the same Python version as this machine's distribution, and other versions use the sources.
Such an archive differs between machines, but the file `digest` in it does not, because that is a hash of the sources.
"""

from __future__ import annotations

import hashlib
import importlib.util
import io
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.util.formats import bytecode

SHEBANG = b"#!/usr/bin/env python3\n"
_EPOCH = (1980, 1, 1, 0, 0, 0)
_MAIN = "import sys\n\nfrom {package}.__main__ import main\n\nsys.exit(main())\n"


def build(
    package: str, *, compiled: bool = False, modules: Sequence[str] = (), files: Mapping[str, bytes] | None = None
) -> bytes:
    """Returns an archive with all modules of `package`, which runs `main()` of `<package>.__main__`.

    `package` is a dotted name such as "onethrone.nemesis.injector". Its parent packages are empty in the archive. With
    `compiled`, the archive also contains bytecode. `modules` names further modules or packages to include, and `files`
    has further files by path.
    """
    spec = importlib.util.find_spec(package)
    if spec is None or not spec.submodule_search_locations:
        raise UsageError(f"{package}: cannot build an archive, because there is no such package")
    paths = {name: path for each in (package, *modules) for name, path in _source_files(each).items()}
    parents = (above for each in (package, *modules) for above in Path(*each.split(".")).parents if above.name)
    names = {f"{above.as_posix()}/__init__.py": b"" for above in parents}
    names |= {name: path.read_bytes() for name, path in paths.items()}
    digest = hashlib.blake2b(b"".join(names[name] for name in sorted(names)), digest_size=8).hexdigest()
    if compiled:
        names |= bytecode.compile_for_hosts(" ".join([package, *modules]), names)
    names |= files or {}
    return pack({**names, "digest": digest.encode(), "__main__.py": _MAIN.format(package=package).encode()})


def _source_files(module: str) -> dict[str, Path]:
    """Returns the file of a module, or all Python files of a package, by their paths in an archive."""
    spec, stem = importlib.util.find_spec(module), module.replace(".", "/")
    if spec and spec.submodule_search_locations:
        folder = Path(spec.submodule_search_locations[0])
        return {f"{stem}/{path.relative_to(folder).as_posix()}": path for path in folder.rglob("*.py")}
    if spec and spec.origin:
        return {f"{stem}.py": Path(spec.origin)}
    raise UsageError(f"{module}: cannot build an archive, because there is no such module")


def pack(names: Mapping[str, bytes]) -> bytes:
    """Returns a reproducible, executable zip archive. `names` maps each path in the archive to its content."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_STORED) as archive:
        for name in sorted(names):
            info = zipfile.ZipInfo(name, _EPOCH)
            info.create_system = 3  # Unix
            info.external_attr = 0o644 << 16
            archive.writestr(info, names[name])
    return SHEBANG + buffer.getvalue()
