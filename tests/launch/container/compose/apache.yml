# Written for apache/kafka, by its guide: a properties file of one's own, variables above it, a volume where that image
# has its data, and its own tool as the health check. Only `image` is changed.
services:
  broker:
    image: blumfeld
    hostname: broker
    ports: ["9092:9092"]
    volumes:
      - ./apache:/mnt/shared/config
      - apache-data:/var/lib/kafka/data
    environment:
      CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT_HOST://:9092,PLAINTEXT://:19092,CONTROLLER://:29093
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker:29093
    healthcheck:
      test: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092 || exit 1
      interval: 5s
      timeout: 10s
      retries: 10

volumes:
  apache-data:
