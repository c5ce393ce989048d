# A three-member etcd cluster. Try it: onethrone run --system examples/compose/etcd/compose.yaml
x-etcd: &etcd
  image: ${ETCD_IMAGE:-quay.io/coreos/etcd:v3.5.21}
  ports: ["2379"]
x-settings: &settings
  ETCD_DATA_DIR: /data
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  ETCD_ELECTION_TIMEOUT: ${ELECTION_MS:-800}

services:
  etcd1:
    <<: *etcd
    volumes: ["data1:/data"]
    environment:
      <<: *settings
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
  etcd2:
    <<: *etcd
    volumes: ["data2:/data"]
    environment:
      <<: *settings
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
  etcd3:
    <<: *etcd
    volumes: ["data3:/data"]
    environment:
      <<: *settings
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379

volumes: { data1: {}, data2: {}, data3: {} }
