"""A small Kafka client for the command line, the console and the test kit; it is not a full client library."""
