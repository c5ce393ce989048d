"""Secrets in a program's output are masked, and what a reader needs is not."""

from __future__ import annotations

import base64
import io
import subprocess
import sys
import time
from pathlib import Path

import pytest

from onethrone.harness.util import logged_secrets
from onethrone.harness.util.redaction import Redactor
from tests.support.planted_secrets import Planter

REDACTOR = Redactor({})


@pytest.mark.parametrize("seed", range(20))
def test_every_shape_is_masked_in_place(seed: int) -> None:
    planter = Planter(seed)
    for text in planter.texts("text"):
        masked = REDACTOR.text(text)
        assert not planter.found_in(masked.encode()), masked
        assert len(masked) == len(text)


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        ("password=tiger user=me", "password=***** user=me"),
        ('{"password":"a \\"b\\"","port":1}', '{"password":"*******","port":1}'),
        ('"{\\"password\\": \\"tiger\\", \\"port\\": 1}"', '"{\\"password\\": \\"*****\\", \\"port\\": 1}"'),
        ("nats://a:tiger@n1,nats://a:lion@n2", "nats://a:*****@n1,nats://a:****@n2"),
        ("token=correct-horse-battery", "token=*********************"),
        ("('Authorization', 'Bearer abc')", "('Authorization', 'Bearer ***')"),
        ("requirepass tiger", "requirepass *****"),
        ("é password=tigér é", "é password=***** é"),
        ("password=tiger\\u0026user=me", "password=*****\\u0026user=me"),
        ('\\"dsn password=tiger\\" failed', '\\"dsn password=*****\\" failed'),
        ("id AKIAIOSFODNN7EXAMPLE.", "id ********************."),
    ],
)
def test_only_the_secret_is_masked(text: str, masked: str) -> None:
    assert REDACTOR.text(text) == masked


@pytest.mark.parametrize(
    "text",
    [
        'password authentication failed for user "app" (using password: YES)',
        "thingd --no-password --verbose",
        "missing ('password', 'username'), allowed ['Authorization', 'Content-Type'], read ('token', 'a81c93d0f2')",
        "Authorization: Bearer token is missing",
        "wrong password: try again; failed to get token: context deadline exceeded",
        "ACT token=1700000000123 fencing_token=a81c93d0f2 initial-cluster-token=etcd-cluster-1",
        "fencing token: 694d77aa9e38260f, lock token 7c3f0a21 and lease token=5f1c2a9e",
        '{"key":"token","value":"700000017"} {"name":"PASSWORD_FILE","value":"/run/secrets/db"}',
        "request q7ZxAC9f86d081884c7d659a2feaa0c55ad015 TASK9f86d081884c7d659a2feaa0c55ad015",
        'secret "etcd-tls" not found, secretName=etcd-tls, first pass: 3',
        '{"key":"Xk29fLq0aZ77","value":"700000017","lock_key":"694d77aa9e38260f694d77aa"}',
        "GET http://n1:8500/v1/kv/x?key=order-700000017&acquire=5f1c2a9e-1b2c-4d3e-8f90-0a1b2c3d4e5f",
        "http://n1:2379/members/a@b amqp://n1:5672,rabbit@n2 sessionid=0x1000a2b3c4d0001",
        "sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 ACCA81884C7D659A2FEAA0C55AD015A3",
        "ssl.key.password = [hidden] sasl.jaas.password = null password_file=/run/secrets/db token_ttl=30s",
        "auth: n1:2379 is unreachable; token expired after 15000ms; password scram-sha-256",
    ],
)
def test_evidence_is_not_masked(text: str) -> None:
    assert REDACTOR.text(text) == text


def test_a_file_is_searched_across_its_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logged_secrets, "_BLOCK_BYTES", 40)
    data = b"\xff\xc3\xa9 nothing\n\xc3\xa9 password=tiger\n" * 9 + b"pwd=lion"
    found = [data[secret.start : secret.end] for secret in logged_secrets.find_in_file(io.BytesIO(data))]
    assert found == [b"tiger"] * 9 + [b"lion"]


def test_the_values_of_clients_stay_in_a_packed_history() -> None:
    write = b'{"process":1,"f":"write","value":"password=a1b2c3d4","error":"%s"}\n'
    packed = io.BytesIO()
    REDACTOR.copy_json([write % b"pwd=lion"], packed)
    assert packed.getvalue() == write % b"pwd=****"


@pytest.mark.slow
def test_a_log_full_of_ids_is_masked_quickly(tmp_path: Path) -> None:
    planter = Planter(1)
    redactor = Redactor({planter.secret("known"): "token" for _ in range(200)})
    ids = (base64.urlsafe_b64encode(planter.random.randbytes(48)).decode() for _ in range(100_000))
    log, copy = tmp_path / "log", tmp_path / "copy"
    log.write_text("".join(f"served request {id} in 3 ms\n" for id in ids) + f"I know {min(planter.planted)}\n")
    redactor.text("")  # compiles the patterns
    began_s = time.process_time()
    redactor.copy_log(log, copy)
    assert time.process_time() - began_s < 4, "these 9 MB usually take under a second"
    assert copy.read_text().endswith("I know ****************\n")


def test_a_search_leaves_the_warnings_of_the_users_program_alone():
    program = (
        "import warnings; from onethrone.harness.util import logged_secrets\n"
        "logged_secrets.may_have_secret(b'text'); warnings.warn('still shown')"
    )
    process = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert "still shown" in process.stderr


def test_a_search_imports_no_http_client_and_leaves_later_imports_eager():
    program = (
        "import sys; from onethrone.harness.util import logged_secrets\n"
        "logged_secrets.may_have_secret(b'text')\n"
        "print('requests' in sys.modules, sys.get_lazy_imports(), sys.get_lazy_imports_filter())"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60) == "False normal None\n"
