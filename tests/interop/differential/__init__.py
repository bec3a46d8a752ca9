"""Sends the same requests to Apache Kafka and Blumfeld and compares the normalized responses."""
