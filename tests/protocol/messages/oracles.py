"""Independent codecs that decode and re-encode messages, used as test oracles.

kio is generated from Kafka's definitions, kafka-python interprets the definitions that it ships, and Kafka's own
classes are authoritative. No oracle supports every message; `has` checks for support.
"""

from __future__ import annotations

import io
import json
import subprocess
from base64 import b64encode
from functools import cache, cached_property
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, NamedTuple, Protocol

from kafka.protocol.schemas import StructField, load_json
from kio.schema.index import schema_name_map

from blumfeld.protocol.compile import default_of
from blumfeld.protocol.fields import Field
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.protocol.schema import Message, Struct
from tests.interop.java import program_command
from tests.protocol.messages.catalogue import Versioned
from tests.protocol.messages.definitions import kafka_python_definitions, normalize_name, versions_of

JAVA_PROGRAM = Path(__file__).parents[2] / "interop" / "java" / "Messages.java"


class Oracle(Protocol):
    """A codec that supports only declared tagged fields and drops or rejects unknown ones."""

    name: str

    def has(self, subject: Versioned) -> bool: ...

    def read_and_write(self, subject: Versioned, data: bytes) -> bytes:
        """Decode `data` and encode it again."""


class Kio:
    """The kio oracle, which has one class per message and version."""

    name = "kio"

    @cached_property
    def _paths(self) -> dict[tuple[str, int], str]:
        return {
            (path.partition(":")[2], version): path
            for versions in schema_name_map.values()
            for version, types in versions.items()
            for path in types.values()
        }

    def has(self, subject: Versioned) -> bool:
        return (subject.message.__name__, subject.version) in self._paths

    def read_and_write(self, subject: Versioned, data: bytes) -> bytes:
        from kio.serial import entity_reader, entity_writer  # takes seconds with a cold Hypothesis cache

        entity_type = resolve_name(self._paths[subject.message.__name__, subject.version])
        entity, end = entity_reader(entity_type)(data, 0)
        assert end == len(data), f"kio reads {end} of {len(data)} bytes"
        output = io.BytesIO()
        entity_writer(entity_type)(output, entity)
        return output.getvalue()


class KafkaPython:
    """The kafka-python oracle, a generic codec driven by its bundled definitions."""

    name = "kafka-python"

    def has(self, subject: Versioned) -> bool:
        definition = kafka_python_definitions().get(subject.message.__name__)
        return definition is not None and subject.version in versions_of(definition)

    def read_and_write(self, subject: Versioned, data: bytes) -> bytes:
        struct, is_header = _kafka_python_struct(subject.message.__name__)
        form = {"compact": subject.is_flexible and not is_header, "tagged": subject.is_flexible}
        buffer = io.BytesIO(data)
        values = struct.decode(buffer, version=subject.version, **form)
        assert buffer.tell() == len(data), f"kafka-python reads {buffer.tell()} of {len(data)} bytes"
        written: bytes = struct.encode(values, version=subject.version, **form)
        return written


@cache
def _kafka_python_struct(name: str) -> tuple[Any, bool]:
    """Return the codec of a message and whether the message is a header, which has no compact fields."""
    definition = load_json(name)
    return StructField(definition), definition["type"] == "header"


class RoundTripResult(NamedTuple):
    """The result of decoding and re-encoding a message with Kafka's class."""

    data: bytes
    fields: dict[str, Any]
    """The message in Kafka's JSON representation."""


class Kafka:
    """The Apache Kafka oracle, a Java process that handles one message per line."""

    def __init__(self, jars: list[str]) -> None:
        command = program_command(jars, JAVA_PROGRAM)
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, encoding="utf-8", bufsize=1
        )

    def ask(self, subject: Versioned, data: bytes) -> RoundTripResult | None:
        """Round-trip `data` in Kafka and assert success. Return None for an unknown message or version."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"{subject.message.__name__} {subject.version} {data.hex() or '-'}\n")
        line = self._process.stdout.readline().rstrip("\n")
        if line == "unknown":
            return None
        written, _, fields = line.partition(" ")
        assert written not in ("", "error"), f"{subject}: Kafka returned {fields!r} for {data.hex()}"
        return RoundTripResult(b"" if written == "-" else bytes.fromhex(written), json.loads(fields))

    def close(self) -> None:
        self._process.communicate(timeout=10)


def disagreements(message: Message, version: int, fields: dict[str, Any]) -> list[str]:
    """Return the differences between a message and Kafka's JSON for it in names, values and omitted defaults."""
    return _disagree(message, version, fields, type(message).__name__)


def _disagree(struct: Struct, version: int, fields: dict[str, Any], path: str) -> list[str]:
    named = {normalize_name(name, path): value for name, value in fields.items()}
    found = []
    for field in type(struct).fields:
        value = getattr(struct, field.name)
        name, field_path = normalize_name(field.name), f"{path}.{field.name}"
        if version not in field.versions or field.type == "Records":
            named.pop(name, None)
        elif name in named:
            found += _differ(value, version, named.pop(name), field.type, field_path)
        elif version not in field.tagged or value != _default(field):
            found.append(f"{field_path}: {value!r} is missing from Kafka's JSON")
    return found + [f"{path}: field {name} is not declared" for name in named]


def _default(field: Field) -> Any:
    default = default_of(field)
    return default() if callable(default) else default


def _differ(ours: Any, version: int, theirs: Any, kind: object, path: str) -> list[str]:
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        pairs = enumerate(zip(ours, theirs, strict=True))
        return [text for i, (a, b) in pairs for text in _differ(a, version, b, kind, f"{path}[{i}]")]
    if isinstance(ours, Struct) and isinstance(theirs, dict):
        return _disagree(ours, version, theirs, path)
    if isinstance(ours, bytes):
        ours = uuid_to_text(ours) if kind == "Uuid" else b64encode(ours).decode()
    return [] if ours == theirs else [f"{path}: {ours!r} is {theirs!r} for Kafka"]
