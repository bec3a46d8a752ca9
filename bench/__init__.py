"""Benchmarks of Blumfeld, compared with Apache Kafka in the same run if Java is available."""
