"""Support for the environment variables and mounted files of other Kafka container images."""
