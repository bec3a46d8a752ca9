"""A schema registry with the REST API and the storage format of Confluent Schema Registry."""
