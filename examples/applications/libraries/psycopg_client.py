"""Writes through psycopg's connection pool. The URL lists all servers, with target_session_attrs=read-write."""

import os

from psycopg_pool import ConnectionPool
from requests_loop import IS_TUNED, serve

TABLE = os.environ["ONETHRONE_NAME"].replace("-", "_")
SETTINGS = {"tcp_user_timeout": 5000, "connect_timeout": 2} if IS_TUNED else {}

pool = ConnectionPool(os.environ["ONETHRONE_URL"], kwargs=SETTINGS, open=True)


def write(value: int) -> None:
    with pool.connection() as connection:
        connection.execute(f"INSERT INTO {TABLE} VALUES (%s)", [value])


def read_all() -> list[int]:
    with pool.connection() as connection:
        return [value for (value,) in connection.execute(f"SELECT value FROM {TABLE}")]


with pool.connection() as first:
    first.execute(f"CREATE TABLE IF NOT EXISTS {TABLE} (value integer)")
serve(write, read_all)
