# Written for bitnami/kafka: three nodes, variables with the prefix KAFKA_CFG_, a cluster id of that image's own name, no
# advertised host for other containers, volumes at /bitnami/kafka. Only `image` is changed.
x-node: &node
  image: blumfeld
  healthcheck:
    test: ["CMD-SHELL", "/opt/bitnami/kafka/bin/kafka-topics.sh --list --bootstrap-server localhost:9092"]
    interval: 10s
    timeout: 10s
    retries: 10

x-common: &common
  ALLOW_PLAINTEXT_LISTENER: "yes"
  KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093
  KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,EXTERNAL:PLAINTEXT
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_CFG_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_CFG_TRANSACTION_STATE_LOG_MIN_ISR: 2

services:
  kafka-0:
    <<: *node
    ports: ["19094:9094"]
    volumes: ["bitnami-0:/bitnami/kafka"]
    environment:
      <<: *common
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:19094

  kafka-1:
    <<: *node
    ports: ["29094:9094"]
    volumes: ["bitnami-1:/bitnami/kafka"]
    environment:
      <<: *common
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:29094

  kafka-2:
    <<: *node
    ports: ["39094:9094"]
    volumes: ["bitnami-2:/bitnami/kafka"]
    environment:
      <<: *common
      KAFKA_CFG_NODE_ID: 2
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092,EXTERNAL://localhost:39094

volumes:
  bitnami-0:
  bitnami-1:
  bitnami-2:
