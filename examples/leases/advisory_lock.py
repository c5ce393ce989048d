"""A worker that leads while it holds a PostgreSQL advisory lock. libpq finds the primary through PGHOST.

With the argument `careless`, the leader never checks that its session still exists.
"""

import contextlib
import os
import signal
import sys
import time

import psycopg2

LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
IS_CAREFUL = "careless" not in sys.argv


def query(connection: psycopg2.extensions.connection, sql: str) -> object:
    """Returns the first value of the result. Without an answer, SIGALRM ends the process, which is then restarted."""
    signal.setitimer(signal.ITIMER_REAL, LEASE_S / 2)
    try:
        with connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0]
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def compete(connection: psycopg2.extensions.connection) -> None:
    connection.autocommit = True
    if IS_CAREFUL:  # The server then releases the lock of a leader that has gone silent.
        query(connection, f"SELECT set_config('idle_session_timeout', '{LEASE_S * 1000:.0f}', false)")
    while not query(connection, "SELECT pg_try_advisory_lock(4711)"):
        time.sleep(LEASE_S / 5)
    print("LEAD", flush=True)
    while True:
        if IS_CAREFUL:  # The lock ends with the session, and no replica ever has it.
            query(connection, "SELECT 1")
        print("ACT", flush=True)
        time.sleep(0.2)


while True:
    try:
        with contextlib.closing(psycopg2.connect(connect_timeout=2)) as session:
            compete(session)
    except psycopg2.Error as error:
        print("ERROR", " ".join(str(error).split()), flush=True)
        time.sleep(0.5)
