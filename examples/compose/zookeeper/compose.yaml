# A three-server ZooKeeper ensemble. Try it: onethrone run --system examples/compose/zookeeper/compose.yaml
x-zookeeper: &zookeeper
  image: ${ZOOKEEPER_IMAGE:-zookeeper:3.9}
  ports: ["2181"]
x-settings: &settings
  ZOO_SERVERS: server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181
  ZOO_TICK_TIME: 1000
  JVMFLAGS: -Dzookeeper.fastleader.maxNotificationInterval=2000   # by default, vote retries back off to a minute

services:
  zoo1:
    <<: *zookeeper
    environment: { <<: *settings, ZOO_MY_ID: 1 }
  zoo2:
    <<: *zookeeper
    environment: { <<: *settings, ZOO_MY_ID: 2 }
  zoo3:
    <<: *zookeeper
    environment: { <<: *settings, ZOO_MY_ID: 3 }
