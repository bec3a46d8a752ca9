"""The immutable values of the registry, and their JSON form in requests, responses and records."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple
from uuid import UUID

LATEST: Final = -1
MAX_INT: Final = 2**31 - 1
"""The highest allowed schema ID and schema version. Kafka records store the schema ID in four bytes."""
COMPATIBILITY_LEVELS: Final = (
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
)
POLICIES: Final = ("STRICT", "LENIENT")
MODES: Final = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT")
_VERSION_PROPERTY: Final = "confluent:version"


class Reference(NamedTuple):
    """A reference from one schema to a version of another subject.

    `name` is an Avro full name, a Protobuf import path or a JSON Schema `$ref`.
    """

    name: str
    subject: str
    version: int


class Content(NamedTuple):
    """The content of a schema: its type, text, references, metadata and rule set.

    `metadata` and `rule_set` are JSON texts with sorted keys, or empty strings.
    """

    schema_type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: str = ""
    rule_set: str = ""

    @classmethod
    def from_json(cls, body: Mapping[str, Any]) -> Content:
        """Create a `Content` from the JSON of a REST request or a `_schemas` record.

        Raises ValueError if the schema text is missing or a field has the wrong type.
        """
        text = field_of(body, "schema", str)
        if text is None:
            raise ValueError('the field "schema" is missing')
        references = tuple(map(_reference, field_of(body, "references", list) or ()))
        metadata = field_of(body, "metadata", dict) or {}
        field_of(metadata, "properties", dict)
        schema_type = field_of(body, "schemaType", str) or "AVRO"
        return cls(schema_type, text, references, _sorted_json(metadata), _sorted_json(field_of(body, "ruleSet", dict)))

    def to_json(self) -> dict[str, Any]:
        """Return the schema's content as the JSON fields of a REST response or a `_schemas` record."""
        body: dict[str, Any] = {"schemaType": self.schema_type}
        if self.references:
            body["references"] = [reference._asdict() for reference in self.references]
        if self.metadata:
            body["metadata"] = json.loads(self.metadata)
        if self.rule_set:
            body["ruleSet"] = json.loads(self.rule_set)
        body["schema"] = self.text
        return body

    @property
    def properties(self) -> Mapping[str, Any]:
        """The `properties` object in the schema's metadata."""
        return json.loads(self.metadata).get("properties", {}) if self.metadata else {}

    @property
    def inheritable_metadata(self) -> str:
        """The metadata that the next version inherits, which excludes the property that holds the version number."""
        if _VERSION_PROPERTY not in self.metadata:
            return self.metadata
        properties = {name: value for name, value in self.properties.items() if name != _VERSION_PROPERTY}
        return _sorted_json(json.loads(self.metadata) | {"properties": properties})

    def guid(self) -> str:
        """Compute the GUID, which is an MD5 digest of the text, the references, the metadata and the rule set."""
        parts = [_utf8(self.text)]
        for name, subject, version in self.references:
            parts += [_utf8(name), _utf8(subject), version.to_bytes(4, "big", signed=True)]
        if self.metadata:
            metadata = json.loads(self.metadata)
            parts += [_utf8(text) for key in ("tags", "properties", "sensitive") for text in _texts(metadata.get(key))]
        parts.append(_utf8(self.rule_set))
        return str(UUID(bytes=hashlib.md5(b"".join(parts), usedforsecurity=False).digest()))


class Version(NamedTuple):
    """One version of a schema under a subject."""

    subject: str
    version: int
    id: int
    guid: str
    content: Content
    deleted: bool = False
    timestamp_ms: int = 0
    """The timestamp of the version's record in the `_schemas` topic."""

    def to_json(self) -> dict[str, Any]:
        """Return the version as the REST API shows it."""
        entry = {"subject": self.subject, "version": self.version, "id": self.id, "guid": self.guid}
        return entry | self.content.to_json() | {"ts": self.timestamp_ms, "deleted": self.deleted}


_JSON_TYPES: Final = {str: "a string", int: "an integer", bool: "a boolean", list: "an array", dict: "an object"}


def field_of(body: Mapping[str, Any], name: str, expected: type) -> Any:
    """Return a field of a JSON object, or None if it is null or missing.

    Raises ValueError if the field is not of the type `expected`, or is an integer outside the 32-bit range.
    """
    value = body.get(name)
    if value is not None and type(value) is not expected:
        raise ValueError(f'the field "{name}" must be {_JSON_TYPES[expected]}')
    if isinstance(value, int) and abs(value) > MAX_INT:
        raise ValueError(f'the field "{name}" must not exceed {MAX_INT}')
    return value


def _reference(item: object) -> Reference:
    if isinstance(item, dict):
        fields = field_of(item, "name", str), field_of(item, "subject", str), field_of(item, "version", int)
        if None not in fields:
            return Reference(*fields)
    raise ValueError("each reference needs a name, a subject and a version")


def _sorted_json(value: Mapping[str, Any] | None) -> str:
    """Serialize an object as JSON with sorted keys, omitting its null and empty fields.

    Clients represent empty fields in different ways. Return an empty string if no fields remain.
    """
    present = {name: item for name, item in (value or {}).items() if item not in (None, [], {})}
    return json.dumps(present, sort_keys=True, separators=(",", ":"), allow_nan=False) if present else ""


def _texts(value: object) -> Iterator[str]:
    """Yield every object key and non-null scalar in a JSON value as a string, in document order."""
    if isinstance(value, dict):
        for name, item in value.items():
            yield name
            yield from _texts(item)
    elif isinstance(value, list):
        for item in value:
            yield from _texts(item)
    elif value is not None:
        yield str(value)


def _utf8(text: str) -> bytes:
    return text.encode(errors="replace")
