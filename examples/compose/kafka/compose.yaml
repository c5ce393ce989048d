# Three Kafka nodes, each of which is both a broker and a controller.
# Onethrone's tests run this file with an image that they build, not with Apache's.
x-settings: &settings
  CLUSTER_ID: b25ldGhyb25lLWthZmthMQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka1:9093,2@kafka2:9093,3@kafka3:9093
  KAFKA_CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: ${FETCH_TIMEOUT_MS:-2000}
  KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
  KAFKA_LOG_DIRS: /var/lib/kafka/data

x-kafka: &kafka
  image: ${KAFKA_IMAGE:-apache/kafka:4.4.0}

services:
  kafka1:
    <<: *kafka
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka1:9092
    volumes: [data1:/var/lib/kafka/data]
  kafka2:
    <<: *kafka
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka2:9092
    volumes: [data2:/var/lib/kafka/data]
  kafka3:
    <<: *kafka
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka3:9092
    volumes: [data3:/var/lib/kafka/data]

volumes:
  data1:
  data2:
  data3:
