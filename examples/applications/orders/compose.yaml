# An orders API on top of three Redis servers and three Sentinels. See docs/applications.md.
# Each container keeps its configuration in a file, so that it remembers a failover after a restart.
# The Redis servers have static addresses, because Docker forgets a stopped container's name, which can stall a Sentinel.
x-redis: &redis
  image: ${REDIS_IMAGE:-redis:7}
  command:
    - sh
    - -c
    - |
      [ -f redis.conf ] || printf '%s\n' "$$ROLE" "appendonly yes" "repl-diskless-sync-delay 0" \
        "min-replicas-to-write ${MIN_REPLICAS:-0}" "min-replicas-max-lag 2" > redis.conf
      exec redis-server redis.conf
x-replica: &replica
  <<: *redis
  environment: {ROLE: replicaof 172.28.64.11 6379}
  depends_on: [redis1]
x-sentinel: &sentinel
  image: ${REDIS_IMAGE:-redis:7}
  depends_on: [redis1, redis2, redis3]
  command:
    - sh
    - -c
    - |
      [ -f sentinel.conf ] || printf 'sentinel %s\n' "monitor main 172.28.64.11 6379 2" \
        "down-after-milliseconds main 2000" "failover-timeout main 3000" > sentinel.conf
      exec redis-sentinel sentinel.conf

services:
  redis1: {<<: *redis, environment: {ROLE: ""}, networks: {default: {ipv4_address: 172.28.64.11}}}
  redis2: {<<: *replica, networks: {default: {ipv4_address: 172.28.64.12}}}
  redis3: {<<: *replica, networks: {default: {ipv4_address: 172.28.64.13}}}
  sentinel1: *sentinel
  sentinel2: *sentinel
  sentinel3: *sentinel
  api:
    build: .
    image: ${API_IMAGE:-localhost/orders-api}
    command: python3 /app/api.py
    environment:
      SENTINELS: sentinel1:26379,sentinel2:26379,sentinel3:26379
    volumes: ["./api.py:/app/api.py:ro"]
    ports: ["8080:8080"]
    depends_on: [sentinel1, sentinel2, sentinel3]

networks:
  default:
    ipam:
      config: [{subnet: 172.28.64.0/24, ip_range: 172.28.64.128/25}]   # the other services get addresses from this range
