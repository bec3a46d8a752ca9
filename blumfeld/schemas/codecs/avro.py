"""The Avro codec, which works on the types of the registry's parser.

Invariant: encoding the JSON form of a value gives the same value, so different values have different JSON forms. That
form names a union's branch only where the plain value would not select it. fastavro is not used, because it cannot
keep this invariant: it drops branches, rounds decimals, and fails on times that Python cannot represent.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any, Final, cast

from blumfeld.schemas.avro.model import Type
from blumfeld.schemas.avro.schema import AvroSchema
from blumfeld.schemas.codecs.avro_reader import AvroReader, Naming, bytes_to_json
from blumfeld.schemas.codecs.avro_writer import AvroWriter, to_bytes
from blumfeld.schemas.codecs.codec import Codec, Warn
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.parsing import parse

MAX_VALUES_PER_BYTE: Final = 10_000
"""The maximum number of values that an Avro record type may decode to per encoded byte.

The limit is needed because some values, such as nulls, are encoded in zero bytes.
"""


class AvroCodec(Codec):
    """A codec for Avro's binary encoding."""

    schema_type = "AVRO"

    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        self._readers: dict[tuple[bool, Naming, bool], AvroReader] = {}
        try:
            self.root = cast("AvroSchema", parse("AVRO", text, references, lenient=True)).root
            _check_expansion(self.root)
        except RecursionError:
            raise InvalidSchemaError("The Avro schema is nested too deeply") from None
        self._is_bytes = self.root.kind == "bytes" and not self.root.properties
        """Whether the schema is plain `bytes`, which Confluent's serializers write without a length prefix."""

    def encode(self, value: Any, message: str = "", warn: Warn | None = None) -> bytes:
        if self._is_bytes:
            return to_bytes(value)
        writer = AvroWriter()
        payload = writer.serialize(self.root, value)
        if warn and writer.truncation:
            with suppress(ValueError):  # the writer may have truncated only in a union branch that it did not select
                if AvroWriter(truncates=False).serialize(self.root, value) == payload:
                    return payload
            warn(writer.truncation)
        return payload

    def decode(self, payload: bytes, message: str = "", *, as_json: bool = False) -> Any:
        return self._decode(payload, as_json, "if ambiguous" if as_json else "never", marks_types=as_json)

    def decode_with_branches(self, payload: bytes, naming: Naming, *, marks_types: bool = False) -> Any:
        """Decode a payload to Python values, and name the branches of unions. Raises ValueError.

        With `marks_types`, dates, times and floats become the classes that filters compare, as in the JSON form.
        """
        return self._decode(payload, False, naming, marks_types)

    def _decode(self, payload: bytes, as_json: bool, naming: Naming, marks_types: bool) -> Any:
        if self._is_bytes:
            return bytes_to_json(payload) if as_json else payload
        form = as_json, naming, marks_types
        if form not in self._readers:
            try:
                self._readers[form] = AvroReader(self.root, as_json=as_json, naming=naming, marks_types=marks_types)
            except RecursionError:
                raise ValueError("the Avro schema is nested too deeply") from None
        return self._readers[form].read(payload)


def _check_expansion(root: Type) -> None:
    """Raise `InvalidSchemaError` if a schema would let a few bytes decode to a huge value."""

    @cache
    def measure(schema: Type) -> tuple[int, int]:
        """Return a lower bound on a value's size in bytes, and the number of values that it always consists of."""
        if schema.kind != "record":
            return schema.size if schema.kind == "fixed" else int(schema.kind != "null"), 1
        fields = [measure(field.type) for field in schema.fields]
        return sum(size for size, _ in fields), 1 + sum(count for _, count in fields)

    seen, pending = {root}, [root]
    while pending:
        schema = pending.pop()
        size, count = measure(schema)
        if count > MAX_VALUES_PER_BYTE * (1 + size):
            raise InvalidSchemaError(
                f"Invalid Avro schema: the record {schema.full_name} has too many fields that are encoded as zero "
                "bytes (such as null), so decoding it could exhaust memory"
            )
        if schema.kind == "array" and not measure(schema.children[0])[0]:
            raise InvalidSchemaError(
                "Invalid Avro schema: an array whose items are encoded as zero bytes (such as null) is not supported, "
                "because decoding it could exhaust memory"
            )
        children = [*schema.children, *(field.type for field in schema.fields)]
        pending += [child for child in dict.fromkeys(children) if child not in seen]
        seen.update(children)
