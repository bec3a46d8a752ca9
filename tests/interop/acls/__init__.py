"""Authorization matrix with one row per API and resource, run against Apache Kafka and Blumfeld."""
