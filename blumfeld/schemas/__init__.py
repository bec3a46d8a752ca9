"""Avro, Protobuf and JSON schemas: parsing, compatibility rules, and the use of a schema registry."""
