# Two PostgreSQL servers managed by Patroni, one etcd, and HAProxy in front of them.
# Set PATRONI_IMAGE to any image that contains Patroni, PostgreSQL, etcd and HAProxy, and runs as the user postgres.
x-pg: &pg
  image: ${PATRONI_IMAGE}
  command: patroni /etc/patroni.yml
  restart: unless-stopped
  depends_on: [etcd]
  volumes: ["./patroni.yml:/etc/patroni.yml:ro"]
x-passwords: &passwords
  PATRONI_SUPERUSER_USERNAME: postgres
  PATRONI_SUPERUSER_PASSWORD: ${DB_PASSWORD}
  PATRONI_REPLICATION_USERNAME: replicator
  PATRONI_REPLICATION_PASSWORD: ${DB_PASSWORD}

services:
  etcd:
    image: ${PATRONI_IMAGE}
    command: etcd --data-dir /tmp/etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379
  pg1:
    <<: *pg
    environment:
      <<: *passwords
      PATRONI_NAME: pg1
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg1:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg1:5432
  pg2:
    <<: *pg
    environment:
      <<: *passwords
      PATRONI_NAME: pg2
      PATRONI_RESTAPI_CONNECT_ADDRESS: pg2:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: pg2:5432
  haproxy:
    image: ${PATRONI_IMAGE}
    command: haproxy -db -f /etc/haproxy.cfg
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro"]
