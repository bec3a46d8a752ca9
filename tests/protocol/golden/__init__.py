"""Frames recorded from real clients and Apache Kafka, and their round-trip tests."""
