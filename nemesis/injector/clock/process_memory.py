"""The memory of another 64-bit process, and how its calls of a function are led elsewhere while it runs.

The model.  A program calls a function of a library through a pointer.  It finds the address in the library's table of
symbols (elf(5)), and keeps it in its static data.  `redirect` changes both, through /proc/PID/mem.  Each write is one
aligned word, and the old function stays intact, so no thread has to stop.  That matters: after SIGSTOP and SIGCONT,
`epoll_wait` fails with EINTR even in a program that handles no signal (signal(7)).

Limits.  A pointer in a register or on a stack is not found.  The heap is searched only if the program uses libffi.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

WORD = struct.Struct("<Q")
ELF_64 = b"\x7fELF\2"
AT_PHDR, AT_BASE, AT_RANDOM = 3, 7, 25
PT_LOAD, PT_DYNAMIC, PF_W = 1, 2, 2
DT_HASH, DT_STRTAB, DT_SYMTAB, DT_STRSZ = 4, 5, 6, 10
STT_FUNC = 2
SEARCH_BYTES_MAX = 64 << 20
"""Maximum bytes to search at each end of a segment, and of the whole heap.  The injector answers nobody meanwhile."""
_SYMBOL, _SEGMENT = struct.Struct("<IBxHQ8x"), struct.Struct("<II8xQ16xQ8x")
_ZEROS = bytes(1 << 16)


class Region(NamedTuple):
    """A line of /proc/PID/maps."""

    addresses: range
    permissions: str
    path: str


class Segment(NamedTuple):
    """A program header, with the addresses that it has in the process."""

    type: int
    flags: int
    addresses: range


class Function(NamedTuple):
    """A function that a library exports.  `slot` is where the table of symbols has its address, less `base`."""

    name: str
    address: int
    slot: int
    base: int


class Memory:
    """Raises ProcessLookupError where memory is not there: the process has exited, or is still loading its program."""

    def __init__(self, pid: int, descriptor: int) -> None:
        self.pid, self._descriptor = pid, descriptor

    def read(self, address: int, size: int) -> bytes:
        with contextlib.suppress(OSError, OverflowError):
            if len(data := os.pread(self._descriptor, size, address)) == size:
                return data
        raise ProcessLookupError(self.pid)

    def write(self, address: int, data: bytes) -> None:
        if os.pwrite(self._descriptor, data, address) < len(data):
            raise ProcessLookupError(self.pid)

    @functools.cached_property
    def regions(self) -> list[Region]:
        with open("/proc/%d/maps" % self.pid, encoding="utf-8", errors="replace") as maps:
            lines = [line.split() for line in maps]
        return [Region(range(*(int(end, 16) for end in w[0].split("-"))), w[1], " ".join(w[5:])) for w in lines]

    @functools.cached_property
    def objects(self) -> dict[str, int]:
        """By path, where the program, each library and the vDSO begin."""
        with_code = {region.path for region in self.regions if region.permissions == "r-xp" and region.path}
        return {region.path: region.addresses.start for region in reversed(self.regions) if region.path in with_code}

    def path_at(self, address: int) -> str:
        return next((region.path for region in self.regions if address in region.addresses), "")

    def auxiliary(self, key: int) -> int:
        """What the kernel passed to the program at its start (getauxval(3))."""
        with open("/proc/%d/auxv" % self.pid, "rb") as file:
            values: dict[int, int] = dict(struct.iter_unpack("<QQ", file.read()))
        if key not in values:
            raise ProcessLookupError(self.pid)
        return values[key]

    def segments(self, start: int) -> list[Segment]:
        """Those of the object that begins here; none if that is no ELF file."""
        magic, table, count = struct.unpack("<5s27xQ16xH", self.read(start, 58))
        if magic != ELF_64:
            return []
        headers = list(_SEGMENT.iter_unpack(self.read(start + table, count * _SEGMENT.size)))
        base = start - min((at for kind, _, at, _ in headers if kind == PT_LOAD), default=0)
        return [Segment(kind, flags, range(base + at, base + at + size)) for kind, flags, at, size in headers]

    def functions(self, base: int) -> Iterator[Function]:
        """Those of the library that begins here."""
        dynamic = next((one.addresses for one in self.segments(base) if one.type == PT_DYNAMIC), range(0))
        tags = dict(struct.iter_unpack("<QQ", self.read(dynamic.start, len(dynamic))))
        if not {DT_SYMTAB, DT_STRTAB, DT_STRSZ} <= tags.keys():
            raise ProcessLookupError(self.pid)
        # glibc relocates them, musl does not
        at = {tag: base + value if value < base else value for tag, value in tags.items()}
        count = (at[DT_STRTAB] - at[DT_SYMTAB]) // _SYMBOL.size
        if DT_HASH in tags:
            count = struct.unpack("<4xI", self.read(at[DT_HASH], 8))[0]
        names, table = self.read(at[DT_STRTAB], tags[DT_STRSZ]), self.read(at[DT_SYMTAB], count * _SYMBOL.size)
        for index, (name, info, section, value) in enumerate(_SYMBOL.iter_unpack(table)):
            if section and info & 15 == STT_FUNC:
                text = names[name : names.find(0, name)].decode("latin-1")
                yield Function(text, (base + value) % 2**64, at[DT_SYMTAB] + index * _SYMBOL.size + 8, base)

    def static_data(self, start: int) -> Iterator[range]:
        """Where the object that begins here has its variables, and its pointers to the functions of others."""
        for segment in self.segments(start):
            if segment.type == PT_LOAD and segment.flags & PF_W:
                yield segment.addresses[:SEARCH_BYTES_MAX]
                yield segment.addresses[SEARCH_BYTES_MAX:][-SEARCH_BYTES_MAX:]

    def mangled(self, address: int) -> int:
        """The address as glibc hides it from attackers.  Before 2.31, it does so with those in the vDSO."""
        value: int = address ^ WORD.unpack(self.read(self.auxiliary(AT_RANDOM) + 8, 8))[0]
        return (value << 17 | value >> 47) & (1 << 64) - 1

    def redirect(self, libraries: Iterable[int], targets: Mapping[int, int]) -> None:
        """Lead the calls of these libraries' functions to new addresses.  `targets` are by old address."""
        for library in libraries:
            for function in self.functions(library):
                if function.address in targets:
                    self.write(function.slot, WORD.pack((targets[function.address] - function.base) % 2**64))
        places = [place for start in self.objects.values() for place in self.static_data(start)]
        for place in [*places, *self._ffi_heap()]:
            for start in range(place.start & ~7, place.stop, len(_ZEROS)):
                with contextlib.suppress(ProcessLookupError):  # the program has freed it meanwhile
                    self._replace(start, min(len(_ZEROS), (place.stop - start) & ~7), targets)

    def _replace(self, start: int, size: int, targets: Mapping[int, int]) -> None:
        data = self.read(start, size)
        words = memoryview(data).cast("Q")
        if data != _ZEROS and not set(targets).isdisjoint(words):
            for index, word in enumerate(words):
                if word in targets and self.read(start + 8 * index, 8) == WORD.pack(word):
                    self.write(start + 8 * index, WORD.pack(targets[word]))

    def _ffi_heap(self) -> Iterator[range]:
        """Python's ctypes keeps its pointers there.  A region right above a guard page is the stack of a thread."""
        left = SEARCH_BYTES_MAX if any(re.search("/(libffi|_ctypes|_cffi)", path) for path in self.objects) else 0
        stacks = {r.addresses.stop for r in self.regions if r.permissions == "---p" and len(r.addresses) <= 1 << 16}
        for addresses, permissions, path in self.regions:
            is_heap = permissions == "rw-p" and path in ("", "[heap]") and addresses.start not in stacks
            if is_heap and len(addresses) <= left:
                left -= len(addresses)
                yield addresses
