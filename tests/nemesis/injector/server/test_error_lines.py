"""The line that says why a server exited. The samples are shortened from real logs, or follow their formats."""

from __future__ import annotations

import pytest

from onethrone.nemesis.injector.server.error_lines import first_error

ZOOKEEPER = """\
2026-12-31 18:04:01,310 [myid:1] - WARN  [main:FileTxnLog] - Unexpected exception
java.io.EOFException
\tat java.base/java.io.DataInputStream.readInt(DataInputStream.java:386)
2026-12-31 18:04:01,357 [myid:1] - ERROR [main:QuorumPeer] - Unable to load database on disk
java.io.EOFException
\tat java.base/java.io.DataInputStream.readInt(DataInputStream.java:386)
2026-12-31 18:04:01,358 [myid:1] - ERROR [main:QuorumPeerMain] - Unexpected exception, exiting abnormally
java.lang.RuntimeException: Unable to run quorum server
\tat org.apache.zookeeper.server.quorum.QuorumPeer.loadDataBase(QuorumPeer.java:1201)
Caused by: java.io.EOFException
\t... 4 more
2026-12-31 18:04:01,360 [myid:1] - INFO  [main:ZKAuditProvider] - ZooKeeper audit is disabled.
2026-12-31 18:04:01,373 [myid:1] - ERROR [main:ServiceUtils] - Exiting JVM with code 1
"""
ETCD = """\
2026-12-31 18:01:19.471624 E | rafthttp: failed to dial 8e9e05c52164694d
2026-12-31 18:01:19.591546 C | etcdmain: wal: max entry size limit exceeded
"""
POSTGRES = """\
2026-12-31 18:01:53.700 UTC [16098] FATAL:  the database system is starting up
2026-12-31 18:01:53.778 UTC [16099] FATAL:  according to history file, WAL location 0/5000000 belongs to timeline 4
2026-12-31 18:01:53.839 UTC [16027] LOG:  startup process (PID 16099) exited with exit code 1
2026-12-31 18:01:53.852 UTC [16027] LOG:  shutting down due to startup process failure
2026-12-31 18:01:54,101 ERROR: postmaster is not running
"""
REDIS = """\
12921:M 31 Dec 2026 18:01:19.883 # WARNING Memory overcommit must be enabled! Without it, a save may have failed
12921:M 31 Dec 2026 18:01:19.887 # Short read or OOM loading DB. Unrecoverable error, aborting now.
12921:M 31 Dec 2026 18:01:19.887 # Internal error in RDB reading offset 0, function at rdb.c:3249
--- RDB ERROR DETECTED ---
[info] 0 keys read
"""
REDIS_CRASH = "7:M 31 Dec 2026 18:01:19.887 # Redis 7.0.15 crashed by signal: 11, si_code: 1\n" + "errorstat:1\n" * 99
PYTHON = """\
ERROR cannot reach n2
INFO retrying
Traceback (most recent call last):
  File "server.py", line 3, in load
KeyError: 'term'

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "server.py", line 9, in <module>
store.Corrupt: bad state file
"""
NOISE = "10:00:01 ERROR cannot reach n2\n10:00:02 ERROR cannot reach n2\n10:00:02 ERROR log is corrupt\n"


@pytest.mark.parametrize(
    ("output", "cause"),
    [
        (ZOOKEEPER, "Unable to load database on disk: java.io.EOFException"),
        (ETCD, "wal: max entry size limit exceeded"),
        (POSTGRES, "belongs to timeline 4"),
        (REDIS, "Unrecoverable error, aborting now."),
        (REDIS_CRASH, "crashed by signal: 11, si_code: 1"),
        (PYTHON, "store.Corrupt: bad state file (caused by KeyError: 'term')"),
        (NOISE, "log is corrupt"),
        ("ERROR: cannot open the database\nCRITICAL: shutting down\n", "cannot open the database"),
    ],
    ids=["zookeeper", "etcd", "postgres", "redis", "redis-crash", "python", "noise", "announcement"],
)
def test_the_first_of_the_final_errors_is_the_cause(output: str, cause: str) -> None:
    assert first_error(output.splitlines()).endswith(cause)


@pytest.mark.parametrize(
    "output", ["23:59:50 ERROR cannot reach n2\n00:00:07 bye", "ERROR cannot reach n2\n" + "INFO serving\n" * 20, ""]
)
def test_an_error_that_the_server_survived_is_not_the_cause(output: str) -> None:
    assert first_error(output.splitlines()) == ""
