"""Reads and writes another 64-bit process's memory, and redirects its calls of library functions while it runs.

A program calls a library function through a pointer. It finds the address in the library's symbol table (elf(5)), and
keeps it in its static data. `redirect` changes both, through /proc/PID/mem. Each write is one aligned word, and the old
function stays intact, so no thread has to stop. That matters: after SIGSTOP and SIGCONT, `epoll_wait` fails with EINTR
even in a program that handles no signal (signal(7)).

Limitations: a pointer in a register or on a stack is not found. The heap is searched only if the program uses libffi.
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
"""Maximum bytes to search at each end of a segment, and in the whole heap. A search blocks the event loop."""
_SYMBOL, _SEGMENT = struct.Struct("<IBxHQ8x"), struct.Struct("<II8xQ16xQ8x")
_ZEROS = bytes(1 << 16)


class MemoryRegion(NamedTuple):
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
    """A function that a library exports. `slot` is where the symbol table stores its address, relative to `base`."""

    name: str
    address: int
    slot: int
    base: int


class Memory:
    """The memory of a process, accessed through an open descriptor of /proc/PID/mem.

    Methods raise ProcessLookupError if memory is missing, because the process has exited or is still loading its
    program.
    """

    def __init__(self, pid: int, descriptor: int) -> None:
        self.pid, self._descriptor = pid, descriptor

    def read(self, address: int, size: int) -> bytes:
        """Returns exactly `size` bytes at the address. Raises ProcessLookupError if they cannot be read."""
        with contextlib.suppress(OSError, OverflowError):
            if len(data := os.pread(self._descriptor, size, address)) == size:
                return data
        raise ProcessLookupError(self.pid)

    def write(self, address: int, data: bytes) -> None:
        """Writes `data` at the address. Raises ProcessLookupError if only a part was written."""
        if os.pwrite(self._descriptor, data, address) < len(data):
            raise ProcessLookupError(self.pid)

    @functools.cached_property
    def regions(self) -> list[MemoryRegion]:
        """The process's memory mappings, read once from /proc/PID/maps."""
        with open("/proc/%d/maps" % self.pid, encoding="utf-8", errors="replace") as maps:
            lines = [line.split() for line in maps]
        regions = []
        for fields in lines:
            start, stop = (int(address, 16) for address in fields[0].split("-"))
            regions.append(MemoryRegion(range(start, stop), permissions=fields[1], path=" ".join(fields[5:])))
        return regions

    @functools.cached_property
    def objects(self) -> dict[str, int]:
        """The start addresses of the program, each library and the vDSO, by path."""
        with_code = {region.path for region in self.regions if region.permissions == "r-xp" and region.path}
        return {region.path: region.addresses.start for region in reversed(self.regions) if region.path in with_code}

    def path_at(self, address: int) -> str:
        """Returns the path of the file that is mapped at the address, or "" if there is none."""
        return next((region.path for region in self.regions if address in region.addresses), "")

    def auxiliary(self, key: int) -> int:
        """Returns an entry of the auxiliary vector that the kernel passed to the program (getauxval(3))."""
        with open("/proc/%d/auxv" % self.pid, "rb") as file:
            values: dict[int, int] = dict(struct.iter_unpack("<QQ", file.read()))
        if key not in values:
            raise ProcessLookupError(self.pid)
        return values[key]

    def segments(self, start: int) -> list[Segment]:
        """Returns the segments of the program or library at address `start`, or [] if it is not 64-bit ELF."""
        magic, table, count = struct.unpack("<5s27xQ16xH", self.read(start, 58))
        if magic != ELF_64:
            return []
        headers = list(_SEGMENT.iter_unpack(self.read(start + table, count * _SEGMENT.size)))
        base = start - min((at for kind, _, at, _ in headers if kind == PT_LOAD), default=0)
        return [Segment(kind, flags, range(base + at, base + at + size)) for kind, flags, at, size in headers]

    def functions(self, base: int) -> Iterator[Function]:
        """Yields the functions that the library at address `base` exports."""
        dynamic = next((segment.addresses for segment in self.segments(base) if segment.type == PT_DYNAMIC), range(0))
        tags = dict(struct.iter_unpack("<QQ", self.read(dynamic.start, len(dynamic))))
        if not {DT_SYMTAB, DT_STRTAB, DT_STRSZ} <= tags.keys():
            raise ProcessLookupError(self.pid)
        # glibc turns these offsets into absolute addresses when it loads the library. musl does not.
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
        """Yields the writable address ranges of the program or library at address `start`.

        They hold its variables, and its pointers to other libraries' functions. Of a huge segment, only both ends are
        included.
        """
        for segment in self.segments(start):
            if segment.type == PT_LOAD and segment.flags & PF_W:
                yield segment.addresses[:SEARCH_BYTES_MAX]
                yield segment.addresses[SEARCH_BYTES_MAX:][-SEARCH_BYTES_MAX:]

    def mangled(self, address: int) -> int:
        """Returns the address as glibc's pointer guard encrypts it. Before 2.31, glibc stores vDSO pointers so."""
        value: int = address ^ WORD.unpack(self.read(self.auxiliary(AT_RANDOM) + 8, 8))[0]
        return (value << 17 | value >> 47) & (1 << 64) - 1

    def redirect(self, libraries: Iterable[int], targets: Mapping[int, int]) -> None:
        """Redirects calls of library functions, by patching symbol tables and all stored pointers.

        `libraries` has the start addresses of the libraries, and `targets` maps old function addresses to new ones.
        """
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
        """Replaces each 8-byte word in this memory range that is a key of `targets` with its value."""
        data = self.read(start, size)
        if data == _ZEROS:
            return
        for word in set(targets).intersection(memoryview(data).cast("Q")):
            old = WORD.pack(word)
            offset = data.find(old)
            while offset >= 0:
                # Read the word again, because the running program may have changed it.
                if offset % WORD.size == 0 and self.read(start + offset, WORD.size) == old:
                    self.write(start + offset, WORD.pack(targets[word]))
                offset = data.find(old, offset + 1)

    def _ffi_heap(self) -> Iterator[range]:
        """Yields the heap's address ranges, up to SEARCH_BYTES_MAX, if the program uses libffi, ctypes or cffi.

        Python's ctypes keeps function pointers there. A region right above a guard page is a thread's stack, and is
        skipped.
        """
        left = SEARCH_BYTES_MAX if any(re.search("/(libffi|_ctypes|_cffi)", path) for path in self.objects) else 0
        stacks = {r.addresses.stop for r in self.regions if r.permissions == "---p" and len(r.addresses) <= 1 << 16}
        for addresses, permissions, path in self.regions:
            is_heap = permissions == "rw-p" and path in ("", "[heap]") and addresses.start not in stacks
            if is_heap and len(addresses) <= left:
                left -= len(addresses)
                yield addresses
