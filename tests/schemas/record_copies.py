"""Runs the code of `consume --json` and `produce --json` in process, with one schema and no broker."""

from __future__ import annotations

from types import SimpleNamespace

from blumfeld.cli.records.record_decoding import RecordDecoder
from blumfeld.cli.records.record_encoding import RecordEncoder
from blumfeld.cli.records.record_output import render_json
from blumfeld.client import record_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.schemas.registry_client import RegisteredSchema
from blumfeld.schemas.wire_format import write_schema_id

PREFIX = write_schema_id(1)


class Copier:
    """Converts between the payloads of one schema and JSON lines."""

    def __init__(self, text, schema_type="AVRO"):
        schema = RegisteredSchema(text, schema_type, id=1)
        client = SimpleNamespace(schema=lambda *_: schema, version=lambda *_: schema, referenced_texts=lambda _: {})
        self._decoder = RecordDecoder(SimpleNamespace(create_optional_client=lambda: client, is_selected=True))
        unset = {"key": None, "value": None}
        self._encoder = RecordEncoder(client, "orders", unset, unset, uses_header=False)

    async def consume(self, payload, *, has_base64=False):
        record = Consumed("orders", 0, 0, 0, None, PREFIX + payload, ())
        _, fields = await self._decoder.decode(record)
        if not has_base64:
            del fields["value_base64"]
        return render_json(
            {name: item for name, item in record_json.to_fields(record).items() if name != "value_base64"} | fields
        )

    def produce(self, line):
        """Return the payload, or None for a tombstone."""
        value = self._encoder.from_fields(record_json.parse_line(line.encode())).value
        return None if value is None else value.removeprefix(PREFIX)
