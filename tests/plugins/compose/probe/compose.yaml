# Each service that runs probe.sh prints what it sees.  test_like_docker.py compares that between Docker and a lab.
name: probe

x-probe: &probe
  image: probe
  command: [sh, /probe/probe.sh]
  volumes:
    - ./probe.sh:/probe/probe.sh:ro
    - shared:/shared
    - /seeded
    - /new
    - {type: volume, target: /uncopied, volume: {nocopy: true}}
    - {type: tmpfs, target: /sized, tmpfs: {size: 8m, mode: 0o750}}
  tmpfs: /scratch
  depends_on:
    job: {condition: service_completed_successfully}
    peer: {condition: service_healthy}

x-etcd: &etcd
  image: etcd
  command:
    - sh
    - -c
    - >-
      exec etcd --name $$HOSTNAME --listen-peer-urls http://0.0.0.0:2380 --listen-client-urls http://0.0.0.0:2379
      --advertise-client-urls http://$$HOSTNAME:2379 --initial-advertise-peer-urls http://$$HOSTNAME:2380
      --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  depends_on:
    root: {condition: service_completed_successfully}
    user: {condition: service_completed_successfully}
    tuned: {condition: service_completed_successfully}

services:
  root: *probe
  user:
    <<: *probe
    user: app
    working_dir: /made
    secrets: [token]
  tuned:
    <<: *probe
    user: "1234:5678"
    hostname: box
    domainname: example.test
    group_add: [app, "4321"]
    init: true
    read_only: true
    shm_size: 128m
    tmpfs: "/scratch:size=16m,uid=1234,exec"
    cap_drop: [ALL]
    cap_add: [CHOWN, IPC_LOCK]
    security_opt: ["no-new-privileges:true"]
    sysctls: {net.core.somaxconn: 511, net.ipv4.tcp_keepalive_time: 30, kernel.shmmni: 1000}
    ulimits: {nofile: {soft: 1000, hard: 2000}}
    extra_hosts: ["outside:192.0.2.1"]

  # It fails twice, and its policy restarts it.
  job:
    image: probe
    restart: on-failure
    command: [sh, -c, 'echo try >> /tmp/tries; test $$(wc -l < /tmp/tries) -ge 3 && cp /tmp/tries /shared/job']
    volumes: ["shared:/shared"]
  peer:
    image: probe
    hostname: peer-host
    container_name: peer-container
    networks: {default: {aliases: [peer-alias]}}
    user: app
    stop_signal: SIGKILL
    command: [sleep, "1000"]
    volumes: ["shared:/shared"]
    healthcheck: {test: "echo $$(id -un) $$PWD > /shared/healthy", interval: 1s}

  # A run needs a cluster.
  etcd1: {<<: *etcd, hostname: etcd1}
  etcd2: {<<: *etcd, hostname: etcd2}
  etcd3: {<<: *etcd, hostname: etcd3}

volumes: {shared: null}
secrets: {token: {file: ./token}}
