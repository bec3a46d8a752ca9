"""The environment variables and mounted files of other Kafka images."""
