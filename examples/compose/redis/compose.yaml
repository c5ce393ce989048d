# Three Redis servers and three Sentinels. Try it: onethrone run --system examples/compose/redis/compose.yaml
# Each container keeps its configuration in a file, so that it remembers a failover after a restart.
# The servers have static addresses, because Docker forgets a stopped container's name. A Sentinel that looks up such a
# name can hang until the machine's DNS server answers, and then never fails over.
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
  environment: {ROLE: replicaof 172.28.63.11 6379}
  depends_on: [redis1]
x-sentinel: &sentinel
  image: ${REDIS_IMAGE:-redis:7}
  depends_on: [redis1, redis2, redis3]
  command:
    - sh
    - -c
    - |
      [ -f sentinel.conf ] || printf 'sentinel %s\n' "monitor main 172.28.63.11 6379 2" \
        "down-after-milliseconds main 2000" "failover-timeout main 3000" > sentinel.conf
      exec redis-sentinel sentinel.conf

services:
  redis1: {<<: *redis, environment: {ROLE: ""}, networks: {default: {ipv4_address: 172.28.63.11}}}
  redis2: {<<: *replica, networks: {default: {ipv4_address: 172.28.63.12}}}
  redis3: {<<: *replica, networks: {default: {ipv4_address: 172.28.63.13}}}
  sentinel1: *sentinel
  sentinel2: *sentinel
  sentinel3: *sentinel

networks:
  default:
    ipam:
      config: [{subnet: 172.28.63.0/24, ip_range: 172.28.63.128/25}]   # the Sentinels get addresses from this range
