"""Outgoing Kafka protocol connections, used by nodes and by the client."""
