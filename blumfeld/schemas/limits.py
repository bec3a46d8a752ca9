"""The limits that bound the time and memory spent on one schema. docs/reference/schema-compatibility.md lists them."""

from typing import Final

MAX_SCHEMA_CHARS: Final = 1 << 20
"""The maximum length of one schema's text."""
MAX_TOTAL_CHARS: Final = 4 << 20
"""The maximum length of a schema together with all of its direct and indirect references."""
MAX_REFERENCES: Final = 200
"""The maximum number of direct and indirect references of one schema."""
MAX_REFERENCE_DEPTH: Final = 32
"""The maximum length of a chain of references. The code that collects the references enforces it."""
MAX_JSON_DEPTH: Final = 100
"""The maximum nesting of objects and arrays in the text of an Avro or JSON schema."""
MAX_NUMBER_DIGITS: Final = 4300
"""The maximum number of digits of a number in an Avro or JSON schema. Python has the same limit for integers."""
MAX_MESSAGE_DEPTH: Final = 31
"""The maximum nesting of Protobuf messages and of option values. protoc has the same limit for messages."""
MAX_NAME_CHARS: Final = 512
"""The maximum length of a fully qualified Avro or Protobuf name, and of a JSON Schema `$id`."""
MAX_COMPARISON_STEPS: Final = 500_000
"""The maximum number of comparison steps in one compatibility check.

Schemas that need more steps are reported as incompatible.
"""
MAX_COMPARISON_DEPTH: Final = 100
"""The maximum number of nested JSON subschemas that one compatibility check follows."""
MAX_MESSAGES: Final = 50
"""The maximum number of incompatibilities that one check reports."""
