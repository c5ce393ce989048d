"""The lookup and the protocol of PostgreSQL, against a real server and psql."""

import contextlib
import subprocess

import pytest

from onethrone.harness.util.filesystem.user_dirs import PROGRAM_LINKS
from onethrone.plugins.leases.injector.lookups.interface import TooManyKeys
from tests.plugins.leases.experiments.protocols.loopback import DEADLINE_S, ProxiedStore, StoreServer, conda_programs

pytestmark = pytest.mark.leases


@pytest.fixture(scope="module")
def programs():
    with conda_programs("postgresql", "17.10") as programs:
        yield programs


@pytest.fixture(scope="module")
def server(programs, tmp_path_factory):
    server = StoreServer("postgres", 25432, {"PGUSER": "onethrone", "PGDATABASE": "postgres"})
    folder = tmp_path_factory.mktemp("postgres")
    # The cached programs expect to be where hosts mount them, and PostgreSQL refuses to run as root. With an IPC
    # namespace, the killed server leaves no shared memory behind.
    script = f'mount -t tmpfs run /run && ln -s "$0" {PROGRAM_LINKS} && exec unshare --map-user=nobody "$@"'
    as_user = ["unshare", "--map-root-user", "--mount", "--ipc", "sh", "-c", script, programs.parent.parent]
    initdb = [programs / "initdb", "--pgdata=db", "--username=postgres", "--no-locale", "--no-sync"]
    subprocess.run([*as_user, *initdb], cwd=folder, check=True, timeout=DEADLINE_S)
    postgres = [*as_user, programs / "postgres"]
    create_role = b"CREATE ROLE onethrone LOGIN\n"
    subprocess.run(
        [*postgres, "--single", "-D", "db", "postgres"], input=create_role, cwd=folder, check=True, timeout=DEADLINE_S
    )
    (folder / "db/pg_hba.conf").write_text("host all onethrone all trust\nhost all all all scram-sha-256\n")
    argv = [
        *postgres,
        "-D",
        "db",
        "-h",
        server.address,
        "-p",
        server.port,
        "-k",
        "",
        "--dynamic_shared_memory_type=mmap",
    ]
    with server.running(argv, folder):
        yield server


@pytest.fixture
def postgres(server):
    with ProxiedStore(server) as postgres:
        yield postgres


@pytest.fixture
def session(programs, postgres):
    """A function that opens a psql session through the proxy. That is a function from a line of SQL to its output."""

    def open_session():
        host, port = postgres.endpoint
        argv = [programs / "psql", "-XAtq", f"host={host} port={port} user=onethrone dbname=postgres"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = stack.enter_context(subprocess.Popen(argv, text=True, bufsize=1, **pipes))

        def execute(sql: str) -> str:
            process.stdin.write(f"{sql}\n\\echo done\n")
            return "".join(iter(lambda: process.stdout.readline() or "done\n", "done\n")).strip()

        # The server releases the locks of a closed session only after the next test may have begun.
        stack.callback(execute, "ROLLBACK; SELECT pg_advisory_unlock_all();")
        return execute

    with contextlib.ExitStack() as stack:
        yield open_session


def test_the_backend_with_an_exclusive_advisory_lock_is_its_owner(postgres, session):
    first, second = session(), session()
    first("SELECT pg_advisory_lock(-5000000000), pg_advisory_lock(-1, 2), pg_advisory_lock_shared(7);")
    before = postgres.names()
    assert set(before) == {"advisory -5000000000", "advisory -1,2"}
    assert before["advisory -1,2"].startswith(first("SELECT pg_backend_pid();") + "/")

    first("SELECT pg_advisory_unlock(-1, 2);")
    second("SELECT pg_advisory_lock(-1, 2);")
    assert postgres.names()["advisory -1,2"] != before["advisory -1,2"]
    assert postgres.names()["advisory -5000000000"] == before["advisory -5000000000"]


def test_the_lookup_gives_up_on_too_many_locks(postgres, session):
    session()("SELECT count(pg_advisory_lock(number)) FROM generate_series(1, 300) AS number;")
    with pytest.raises(TooManyKeys):
        postgres.owners()


@pytest.mark.parametrize(
    ("environment", "reason"), [({"PGUSER": "postgres"}, "password"), ({"PGDATABASE": "no"}, "does not exist")]
)
def test_a_refused_login_is_explained(server, environment, reason):
    with ProxiedStore(server, **environment) as postgres, pytest.raises(OSError, match=reason):
        postgres.owners()


@pytest.mark.parametrize(
    "query",
    ["SELECT pg_try_advisory_lock(1);", r"SELECT pg_try_advisory_lock($1) \bind 1 \g"],
    ids=["simple", "extended"],
)
def test_a_canceled_query_is_not_executed_and_the_session_goes_on(postgres, session, query):
    execute = session()
    postgres.fail_next = "SELECT pg_try_advisory_lock"
    assert "canceling statement" in execute(query)
    assert execute(r"\echo :LAST_ERROR_SQLSTATE") == "57014"
    assert postgres.owners() == {}
    assert execute(query) == "t"
    assert postgres.request_names() == ["SELECT pg_try_advisory_lock"] * 2
