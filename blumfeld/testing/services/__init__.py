"""Run a user's program beside the tests: `Cluster.run` and `Kafka.run`."""
