"""The lookup and the protocol of Redis, against a real server."""

import hashlib
import socket

import pytest

from onethrone.plugins.leases.injector.lookups.interface import TooManyKeys
from onethrone.plugins.leases.injector.lookups.redis import encode_command
from tests.plugins.leases.experiments.protocols.loopback import DEADLINE_S, ProxiedStore, StoreServer

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = StoreServer("redis", 26379, {"REDIS_URL": "redis://:p%40ss@n1:6379"})
    argv = ["redis-server", "--bind", server.address, "--port", server.port, "--save", "", "--requirepass", "p@ss"]
    with server.running(argv, tmp_path_factory.mktemp("redis")):
        yield server


@pytest.fixture
def redis(server):
    with ProxiedStore(server) as redis:
        send(redis, "FLUSHALL")
        redis.requests.clear()
        yield redis


def send(redis: ProxiedStore, *commands: str) -> list[str]:
    """Pipelines commands through the proxy, and returns the lines of their replies."""
    with socket.create_connection(redis.endpoint, DEADLINE_S) as connection:
        connection.sendall(b"".join(encode_command(*command.split()) for command in ("AUTH p@ss", *commands, "QUIT")))
        return connection.makefile().read().splitlines()[1:-1]


def test_the_keys_with_a_ttl_in_all_databases_are_locks(redis):
    send(redis, "SET lock secret PX 60000", "SET data 1", "SELECT 3", "SET lock other EX 90")

    owners = redis.owners()

    assert set(owners) == {"lock", "db3:lock"}
    assert 30 < owners["lock"].expires_in_s <= 60
    assert owners["lock"].name != owners["db3:lock"].name
    assert "secret" not in owners["lock"].name


@pytest.mark.parametrize(
    ("acquire", "renew", "take_over"),
    [
        ("SET lock a", "SET lock a", "SET lock b"),
        ("HSET lock a 1", "HINCRBY lock a 1", "HSET lock b 1"),
        ("SADD lock a z", "SADD lock a", "SADD lock b z"),
        ("ZADD lock 1 a 2 z", "ZADD lock 3 a", "ZADD lock 1 b 2 z"),
    ],
)
def test_only_a_new_holder_changes_the_owner(redis, acquire, renew, take_over):
    send(redis, acquire, "EXPIRE lock 60")
    first = redis.names()["lock"]
    send(redis, renew, "EXPIRE lock 90")
    assert redis.names()["lock"] == first
    send(redis, "DEL lock", take_over, "EXPIRE lock 60")
    assert redis.names()["lock"] != first


@pytest.mark.parametrize(("count", "options"), [(1001, ""), (101, "EX 60")])
def test_the_lookup_gives_up_on_too_many_keys(redis, count, options):
    send(redis, *[f"SET {number} a {options}" for number in range(count)])
    with pytest.raises(TooManyKeys):
        redis.owners()


def test_a_wrong_password_is_reported_in_the_words_of_redis(server):
    with ProxiedStore(server, REDIS_URL="redis://:wrong@n1") as redis, pytest.raises(OSError, match="invalid"):
        redis.owners()


def test_a_script_has_one_name_by_its_text_and_by_its_hash(redis):
    digest = hashlib.sha1(b"return(3)").hexdigest()
    assert send(redis, "ping", "eval return(3) 0", f"EVALSHA {digest.upper()} 0") == ["+PONG", ":3", ":3"]
    assert redis.request_names() == [f"EVAL {digest[:4]}"] * 2


@pytest.mark.parametrize(("command", "error"), [("SET lock b", "-OOM "), ("DEL lock", "-BUSY ")])
def test_an_error_takes_the_place_of_a_pipelined_command(redis, command, error):
    redis.fail_next = command.split()[0]
    before, failed, _, value = send(redis, "SETNX lock a", command, "GET lock")
    assert (before, value) == (":1", "a")
    assert failed.startswith(error)


def test_transactions_and_subscriptions_have_no_error(redis):
    send(redis, "MULTI", "SET lock a", "EXEC", "GET lock", "SUBSCRIBE news", "UNSUBSCRIBE")
    assert [request.name for request in redis.requests if request.error] == ["GET"]
