"""Decode the records that `blumfeld consume` prints, using the schemas of a schema registry."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import replace
from typing import Any, Final

import click

from blumfeld.cli.registry.registry_options import RegistryOptions, warn_of_ignored_registry
from blumfeld.client import exact_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.serde import Decoded, Serde
from blumfeld.schemas.wire_format import read_frame

MAX_WARNINGS: Final = 10


class RecordDecoder:
    """A decoder that converts record keys and values to JSON with schemas from a schema registry.

    Data that does not match its schema is left unchanged, with a warning.
    """

    def __init__(self, registry: RegistryOptions) -> None:
        client = registry.create_optional_client()
        self._serde = None if client is None else Serde(client)
        self._registry = registry
        self._is_required = registry.is_selected
        self._warned: set[tuple[str, int | str]] = set()

    async def decode(self, record: Consumed) -> tuple[Consumed, dict[str, Any]]:
        """Decode a record's key and value to JSON text.

        Return the decoded record and a dict of fields for `consume --json`. The dict holds the decoded key and value,
        their schema IDs and message names, and their original bytes in Base64.
        """
        key = await self._decode_part(record, "key", record.key)
        return _with_json(record, {"key": key, "value": await self._decode_part(record, "value", record.value)})

    def decode_cached(self, record: Consumed) -> tuple[Consumed, dict[str, Any]] | None:
        """Return the result of `decode`, or None if that would need a request or print a warning."""
        parts: dict[str, Decoded | None] = {}
        for part, data in (("key", record.key), ("value", record.value)):
            if (frame := read_frame(data, part, record.headers)) is None:
                continue
            if self._serde is None or (loaded := self._serde.cached(frame.schema_id)) is None:
                return None
            try:
                parts[part] = loaded.decode(frame.body, as_json=True)
            except ValueError:
                return None
        return _with_json(record, parts)

    async def _decode_part(self, record: Consumed, part: str, data: bytes | None) -> Decoded | None:
        frame = read_frame(data, part, record.headers)
        if frame is None or self._serde is None:
            return None
        serde, schema_id = self._serde, frame.schema_id
        try:
            # A request runs in a thread, so that group heartbeats and Ctrl-C keep working.
            loaded = serde.cached(schema_id) or await run_in_daemon_thread(lambda: serde.load(schema_id), "registry")
            if loaded is not None:
                return loaded.decode(frame.body, as_json=True)
            reason = f"The registry has no schema {schema_id}."
        except RegistryError as error:
            if self._is_required:
                raise click.ClickException(f"{error}\nUse --no-registry to print records undecoded.") from None
            if self._registry.is_discovered:
                click.echo(f"Warning: records are not decoded. {error}", err=True)
            else:
                warn_of_ignored_registry(str(error))
            self._serde = None  # each further request could take as long as its timeout
            return None
        except ValueError as error:
            reason = str(error)
        if (part, schema_id) not in self._warned and len(self._warned) < MAX_WARNINGS:
            self._warned.add((part, schema_id))
            position = f"{record.topic}-{record.partition} at offset {record.offset}"
            click.echo(f"Warning: the {part} of {position} is not decoded. {reason}", err=True)
        return None


def _with_json(record: Consumed, parts: dict[str, Decoded | None]) -> tuple[Consumed, dict[str, Any]]:
    texts: dict[str, Any] = {}
    fields: dict[str, Any] = {}
    for part, decoded in parts.items():
        if decoded is None:
            continue
        value, schema = decoded.value, decoded.schema
        text = value if isinstance(value, str) else exact_json.dumps(value, ensure_ascii=False)
        texts[part] = text.encode(errors="backslashreplace")
        fields |= {part: value, f"{part}_schema_id": schema.id or schema.guid}
        if decoded.message:
            fields[f"{part}_message"] = decoded.message
        fields[f"{part}_base64"] = b64encode(getattr(record, part)).decode()
    return replace(record, **texts), fields
