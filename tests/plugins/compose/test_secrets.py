"""The parts of a secret are masked, and the words, hosts and paths beside them are not."""

from __future__ import annotations

import pytest

from onethrone.harness.util import secret_detection
from onethrone.harness.util.masking import Mask
from onethrone.plugins.compose import secrets

PROJECT = {"services": {"etcdnode01": {"image": "postgres"}}, "secrets": {"db": {"environment": "STORED_DB"}}}


@pytest.mark.parametrize(
    ("entry", "hidden", "shown"),
    [
        ("DATABASE_URL=postgres://orders:tiger@pgserver01/shop?sslmode=require", "tiger", "orders pgserver01 require"),
        ("URL=amqp://guest:p%40ss%2Fword@auth:5672/vhost", "p@ss/word p%40ss%2Fword", "guest auth 5672 vhost"),
        ("URL=redis://:ti@ger@cache", "ti@ger", "cache redis"),
        ("URLS=nats://a:tiger@left:4222,nats://b:zebra@right:4222", "tiger zebra", "left right 4222"),
        ("URL=jdbc:mysql://db/shop?user=orders&password=tiger&ssl=require", "tiger", "orders require shop"),
        ("URL=jdbc:oracle:thin:scott/tiger@db:1521", "tiger", "scott oracle 1521"),
        ("SENTRY_DSN=https://zq03keyzq@ingest001.sentry.invalid/7", "zq03keyzq", "ingest001.sentry.invalid"),
        ("ALERTS_URL=https://hooks.invalid/services/T01/zq04hookzq", "zq04hookzq", "hooks.invalid services"),
        ("SLACK_WEBHOOK_PATH=T01/B02/zq04hookzq", "zq04hookzq", "T01"),
        ("CALLBACK_PATH=/notify/Zq04hookZq77", "Zq04hookZq77", "notify"),
        ("JAVA_OPTS=-Xmx1024m -XX:+UseG1GC -Ddb.password=tiger -Dlog=/var/postgres15", "tiger", "Xmx1024m postgres15"),
        ("FLAGS=--requirepass tiger --no-auth --verbose --key-file /etc/tls.key", "tiger", "--verbose /etc/tls.key"),
        ("MYSQL_DSN=orders:tiger@tcp(mysqlhost01:3306)/shop", "tiger", "orders mysqlhost01 3306 shop"),
        ("CONN=host=pgserver01 user=orders password='ti;ger' dbname=shop2024", "ti;ger", "pgserver01 orders shop2024"),
        ("CONN=Server=sqlhost001;Uid=orders;Pwd=tiger;Encrypt=strict", "tiger", "sqlhost001 orders strict"),
        ("CONN=AccountName=shop;AccountKey=zq+1/zq==;Suffix=core", "zq+1/zq==", "shop core"),
        ('JAAS=PlainLoginModule required username="admin" password="tiger";', "tiger", "admin required"),
        ("BASIC_AUTH=admin:tiger", "tiger", "admin"),
        ("USERS=alice:tiger,carol:zebra", "tiger zebra", "alice carol"),
        ("API_KEYS=zq10-a,swordfish", "zq10-a swordfish", ""),
        ("ACCEPTED=zq10first zq11second", "zq10first zq11second", ""),
        ("HEADER=Authorization: Bearer sk_live_zq12zq12", "sk_live_zq12zq12 zq12zq12", "live Bearer"),
        ('CREDS={"type": "account", "db": {"password": "ti\\u0067er"}, "keys": ["zebra"]}', "tiger zebra", "account"),
        ('REGISTRIES={"auths": {"ghcr.io": {"auth": "YWRtaW46dGlnZXI="}}}', "tiger admin:tiger", "ghcr.io admin"),
        ("CONFIG=user: orders\npassword: tiger\nmasterauth zebra\n", "tiger zebra", "orders password"),
        ("CONFIG=<db><user>orders</user><password>tiger</password></db>", "tiger", "orders password"),
        ("PASSPHRASE=correct horse battery staple", "", "correct battery"),
        ("CONN=password=looking token=etcdnode01 secret=postgres pw=tiger", "tiger", "looking etcdnode01 postgres"),
        ("PEERS=a=http://etcdnode02.internal:2380,b=http://10.0.0.3:2380", "", "etcdnode02.internal 10.0.0.3 2380"),
        ("AUTH_METHODS=password,certificate", "", "password certificate"),
        ("TLS_KEY=/etc/certs/server.key", "", "/etc/certs/server.key"),
        ("DB_USER=orders", "", "orders"),
        ("DB_USER=Zq13userZq13", "Zq13userZq13", ""),
        ("PASSWORD_DB=tiger", "tiger", ""),
        ("URL=nats://swordfish@broker", "swordfish", "broker"),
        ("TOKENS=alice=tiger1,carol=zebra2", "tiger1 zebra2", "alice carol"),
        ("FLAGS=-u admin:tiger -pzebra7 -protocol tcp", "tiger zebra7", "admin rotocol"),
        ("FLAGS=-Dplug=com.shop.RaftLeaderElectionStateMachine", "", "RaftLeaderElectionStateMachine"),
        ("STORED_DB=tiger", "tiger", ""),
        ("ANYTHING=tiger", "tiger", ""),
    ],
)
def test_only_the_secret_parts_are_masked(entry: str, hidden: str, shown: str) -> None:
    name, _, value = entry.partition("=")
    assert not secret_detection.is_harmless(name, value, ())
    mask = Mask(secrets.to_mask({name: value}, PROJECT).get(name, ()))
    assert [mask.text(part) for part in hidden.split()] == ["*" * len(part) for part in hidden.split()]
    assert mask.text(shown) == shown


@pytest.mark.parametrize("entry", ["DATA_PATH=/var/lib/postgres15", f"APP_VERSION={'3f' * 20}", "NODE_NAME=broker0001"])
def test_a_setting_with_digits_is_harmless(entry: str) -> None:
    name, _, value = entry.partition("=")
    assert secret_detection.is_harmless(name, value, ())
