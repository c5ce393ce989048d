"""A case's folder, and the valid inputs that it is made from."""

from __future__ import annotations

import os
import shutil
import socket
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.fuzz.mutations import LARGE_BYTES, NUMBERS, WORDS, by_bytes, mutated

STARTED = 97
"""The exit code where a command's checks have ended, and a run, a campaign or a search would begin."""
NODE_S = 0.3
"""A server that has not refused its input by then is stopped."""


class Corpus(NamedTuple):
    """Valid inputs, and a server of results."""

    run: Path
    """A simulated run's folder."""
    small: Path
    """The same, its history and journals cut after some lines."""
    campaign: Path
    histories: list[Path]
    node: Path
    served: Path
    """The results that `port` serves."""
    port: int
    stderr: Path
    """The file that descriptor 2 is."""
    saved: Path
    """What other commands read: see `tests.fuzz.saved`."""


class Box:
    """A case's folder, which is the working directory for as long as the block lasts."""

    def __init__(self, rng: Random, folder: Path, corpus: Corpus) -> None:
        self.rng, self.folder, self.corpus = rng, folder, corpus
        self._previous_directory = Path.cwd()
        self._stderr_offset = 0

    def __enter__(self) -> Box:
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        os.chdir(self.folder)
        self._stderr_offset = self.corpus.stderr.stat().st_size
        return self

    def __exit__(self, *_: object) -> None:
        os.chdir(self._previous_directory)

    def stderr(self) -> str:
        """What was written to descriptor 2."""
        with self.corpus.stderr.open("rb") as file:
            file.seek(self._stderr_offset)
            return file.read(1 << 20).decode("utf-8", "replace")

    def write(self, name: str, data: bytes) -> str:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.write_bytes(data)
        return name

    def copy(self, source: Path, name: str) -> str:
        """A copy of a folder; its files are links."""
        shutil.copytree(source, self.folder / name, copy_function=os.link, symlinks=True)
        return name

    def word(self) -> str:
        """A value for an option, as a process may be given one: without NUL."""
        text = self.rng.choice((self.rng.choice(WORDS), self.rng.choice(NUMBERS)))
        return text.replace("\0", "").replace("\ud800", "\udcff")[:5000]

    def changed(self, data: bytes, grammar: str) -> bytes:
        for _ in range(self.rng.choice((1, 1, 1, 2))):
            if len(data) < LARGE_BYTES:
                data = mutated(self.rng, data, grammar)
        return data

    def options(self, choices: dict[str, list[str] | None], at_most: int = 3) -> list[str]:
        """Some of these options, with valid and invalid values."""
        arguments = []
        for name in self.rng.sample(sorted(choices), min(len(choices), self.rng.randrange(at_most + 1))):
            values = choices[name]
            if values is None:
                arguments.append(name)
            else:
                valid = values and self.rng.randrange(2)
                text = self.rng.choice(values) if valid else self.word()
                if not valid and values and self.rng.randrange(3) == 0:
                    text = (
                        by_bytes(self.rng, self.rng.choice(values).encode())
                        .replace(b"\0", b"")
                        .decode("utf-8", "replace")
                    )
                arguments.append(f"{name}={text}")
        return arguments


def isolated() -> bool:
    """Whether this process can reach nobody: addresses of hosts may be changed into any."""
    return {name for _, name in socket.if_nameindex()} <= {"lo"}


SSH_CONFIG = b"""
Include more_*
Match host n2 !exec false
  User root
Match host "n1,n3" exec "true %h"
  Port 1
Host n1 n2 n3 !n4
  HostName 127.0.0.1
  Port 1
  User root
  IdentityFile ~/.ssh/none
  IdentitiesOnly yes
  UserKnownHostsFile known_hosts
  StrictHostKeyChecking accept-new
  ConnectTimeout 1
  ConnectionAttempts 1
  HostKeyAlgorithms ssh-ed25519
  Ciphers aes256-ctr
  ServerAliveInterval 5
  AddressFamily inet
  Compression no
Host *
  ProxyJump none
  ProxyCommand none
  HostKeyAlias %h-%p
"""
