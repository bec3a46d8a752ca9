# A three-broker cluster that stores its data in named volumes. broker-1 builds the image for all three services.
# From the host, connect to localhost:19092, localhost:29092 or localhost:39092.
# From a container on the same network, connect to broker-1:9092, broker-2:9092 or broker-3:9092.
# `docker compose --profile registry up` adds a schema registry at http://localhost:8081 and http://registry:8081.
#
# The three ports have no authentication and are published on every interface of the host. To publish them only on
# loopback, run `BLUMFELD_PORT_PREFIX=127.0.0.1: docker compose up`, with the final colon. The variable defaults to a
# leading zero, which changes nothing, because some releases of podman-compose cannot parse an empty default.
x-broker: &broker
  image: blumfeld:latest
  pull_policy: never
  restart: unless-stopped
  # A broker that is killed before it has flushed its logs must recover them at its next start.
  stop_grace_period: 60s

x-environment: &environment
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker-1:9093,2@broker-2:9093,3@broker-3:9093
  KAFKA_LISTENERS: PLAINTEXT://:9092,HOST://:9094,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER

services:
  broker-1:
    <<: *broker
    build:
      context: .
      args:
        # `BLUMFELD_KERNEL=plain docker compose up --build` builds sooner, but the brokers are slower.
        BLUMFELD_REQUEST_PATH: ${BLUMFELD_REQUEST_PATH:-unset}
        BLUMFELD_KERNEL: ${BLUMFELD_KERNEL:-unset}
        MYPYC_OPT_LEVEL: "${MYPYC_OPT_LEVEL:-quick}"
    pull_policy: build
    hostname: broker-1
    ports: ["${BLUMFELD_PORT_PREFIX:-0}19092:9094"]
    volumes: ["data-1:/var/lib/blumfeld"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: "1"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-1:9092,HOST://localhost:19092

  broker-2:
    <<: *broker
    hostname: broker-2
    ports: ["${BLUMFELD_PORT_PREFIX:-0}29092:9094"]
    volumes: ["data-2:/var/lib/blumfeld"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: "2"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-2:9092,HOST://localhost:29092

  broker-3:
    <<: *broker
    hostname: broker-3
    ports: ["${BLUMFELD_PORT_PREFIX:-0}39092:9094"]
    volumes: ["data-3:/var/lib/blumfeld"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: "3"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker-3:9092,HOST://localhost:39092

  registry:
    <<: *broker
    profiles: [registry]
    command: [registry]
    hostname: registry
    depends_on: [broker-1, broker-2, broker-3]
    ports: ["127.0.0.1:8081:8081"]
    environment:
      SCHEMA_REGISTRY_HOST_NAME: registry
      SCHEMA_REGISTRY_LISTENERS: http://0.0.0.0:8081
      SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS: broker-1:9092,broker-2:9092,broker-3:9092

volumes:
  data-1:
  data-2:
  data-3:
