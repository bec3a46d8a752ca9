"""Decode the records that `blumfeld consume` prints, using the schemas of a schema registry."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from blumfeld.cli.records.schema_refresh import retry_registry
from blumfeld.cli.registry.registry_options import RegistryOptions, warn_of_ignored_registry
from blumfeld.client import exact_json
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.env.printable import warn
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.serde import Decoded, LoadedSchema, Serde
from blumfeld.schemas.wire_format import read_frame

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

MAX_WARNINGS: Final = 10


class RecordDecoder:
    """A decoder that converts record keys and values to JSON with schemas from a schema registry.

    Data that does not match its schema is left unchanged, with a warning. Schemas are fetched again after
    `cluster` has reconnected or its reader has jumped.
    """

    def __init__(self, registry: RegistryOptions, cluster: ClusterClient | None = None) -> None:
        client = registry.create_optional_client()
        self._serde = None if client is None else Serde(client, cluster.generation if cluster else None)
        self._cluster = cluster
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
            loaded = serde.cached(schema_id) or await self._load(serde, schema_id)
            if loaded is not None:
                return loaded.decode(frame.body, as_json=True)
            reason = None
        except RegistryError as error:
            if self._is_required:
                raise click.ClickException(f"{error}\nUse --no-registry to print records undecoded.") from None
            if self._registry.is_discovered:
                warn(f"records are not decoded. {error}")
            else:
                warn_of_ignored_registry(str(error))
            self._serde = None  # each further request could take as long as its timeout
            return None
        except ValueError as error:
            reason = str(error)
        if (part, schema_id) not in self._warned and len(self._warned) < MAX_WARNINGS:
            self._warned.add((part, schema_id))
            if reason is None:
                explain = partial(_explain_unknown_id, serde, record.topic, part, schema_id)
                reason = await run_in_daemon_thread(explain, "registry")
            position = f"{record.topic}-{record.partition} at offset {record.offset}"
            warn(f"the {part} of {position} is not decoded. {reason}")
        return None

    async def _load(self, serde: Serde, schema_id: int | str) -> LoadedSchema | None:
        """Fetch a schema in a thread, so that group heartbeats and Ctrl-C keep working."""
        if self._cluster is not None and self._cluster.generation.number:
            return await retry_registry(self._cluster, partial(serde.load, schema_id), RegistryError)
        return await run_in_daemon_thread(partial(serde.load, schema_id), "registry")


def _explain_unknown_id(serde: Serde, topic: str, part: str, schema_id: int | str) -> str:
    try:
        serde.client.versions(f"{topic}-{part}")
    except RegistryError as error:
        if error.is_not_found and isinstance(schema_id, int):  # other binary data can start with the magic byte
            return (
                f"The registry has no schema {schema_id} and no subject {topic}-{part}, so the {part} may have no "
                "schema ID at all, like the output of Spark's to_avro."
            )
    return f"The registry has no schema {schema_id}."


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
