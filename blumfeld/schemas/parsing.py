"""The entry point for parsing a schema of any format.

Invariants:
- Parsing reads only its arguments. It never follows a `$ref` or an import to the network or the file system.
- The code and the libraries of a format are imported when its first schema is parsed.
- Parsing and comparing are thread-safe. Schemas near the limits take seconds, so servers call both in a thread.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Final

from blumfeld.schemas.dependencies import missing_dependency
from blumfeld.schemas.errors import InvalidSchemaError, MissingDependencyError
from blumfeld.schemas.limits import MAX_REFERENCES, MAX_SCHEMA_CHARS, MAX_TOTAL_CHARS
from blumfeld.schemas.schema import Schema

__all__ = ["SCHEMA_TYPES", "InvalidSchemaError", "MissingDependencyError", "Schema", "parse"]

_CLASSES: Final = {
    "AVRO": ("avro", "AvroSchema"),
    "JSON": ("json_schema", "JsonSchema"),
    "PROTOBUF": ("protobuf", "ProtobufSchema"),
}
SCHEMA_TYPES: Final = tuple(_CLASSES)


def parse(
    schema_type: str,
    text: str,
    references: Mapping[str, str] | None = None,
    *,
    normalize: bool = False,
    lenient: bool = False,
) -> Schema:
    """Parse and validate a schema.

    Args:
        schema_type: One of `SCHEMA_TYPES`.
        text: The schema. A Protobuf schema may also be a base64 `FileDescriptorProto`.
        references: The texts of all direct and indirect references by name, with dependencies first.
        normalize: Whether the result's `text` is normalized.
        lenient: Whether an Avro schema may have invalid defaults and names, as a registered one can.

    Raises:
        InvalidSchemaError: The schema or a reference is invalid or exceeds a limit.
        MissingDependencyError: The format needs a library that is not installed.
    """
    if schema_type not in _CLASSES:
        raise InvalidSchemaError(f"Unknown schema type {schema_type[:50]!r}. Use AVRO, JSON or PROTOBUF.")
    references = references or {}
    _check_sizes([text, *references.values()])
    package, class_name = _CLASSES[schema_type]
    try:
        schema_class = getattr(import_module(f"blumfeld.schemas.{package}.schema"), class_name)
        options = {"lenient": lenient} if schema_type == "AVRO" else {}
        schema: Schema = schema_class(text, references, normalize=normalize, **options)
    except ModuleNotFoundError as error:
        if not (error.name or "").startswith("google"):
            raise
        raise missing_dependency("Protobuf") from None
    _check_sizes([schema.text, *references.values()])  # the canonical text is stored and must parse again
    return schema


def _check_sizes(texts: list[str]) -> None:
    """Raise `InvalidSchemaError` if a schema or its references exceed a size or count limit.

    `texts` holds the text of the schema, followed by the texts of its references.
    """
    if len(texts) - 1 > MAX_REFERENCES:
        raise InvalidSchemaError(f"The schema exceeds the limit of {MAX_REFERENCES} direct and indirect references.")
    if max(map(len, texts)) > MAX_SCHEMA_CHARS:
        raise InvalidSchemaError(f"The schema exceeds the limit of {MAX_SCHEMA_CHARS:,} characters.")
    if sum(map(len, texts)) > MAX_TOTAL_CHARS:
        raise InvalidSchemaError(f"The schema and its references exceed the limit of {MAX_TOTAL_CHARS:,} characters.")
