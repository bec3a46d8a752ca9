"""A schema registry with the REST API and the storage format of Confluent Schema Registry."""

from typing import Final

SCHEMAS_TOPIC: Final = "_schemas"
"""The default name of the topic in which a schema registry stores its schemas."""
