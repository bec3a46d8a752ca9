"""Decode and filter the records of `blumfeld consume`.

Invariant: a schema registry that the user did not name never changes redirected output. For such output, it is looked
up only when a record has a schema ID.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

import click

from blumfeld.cli.records.schema_hint import Subjects, plain_parts
from blumfeld.cli.registry.registry_options import RegistryOptions, is_registry_disabled
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.client.consumer.searchable import parsed
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.env.printable import warn
from blumfeld.schemas.wire_format import PARTS, read_frame

if TYPE_CHECKING:
    from blumfeld.cli.records.consume_options import ConsumeOptions
    from blumfeld.cli.records.record_decoding import RecordDecoder
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.records import Record

_METADATA_OPTIONS = {
    "offset": "--offset or --ranges",
    "partition": "--partition",
    "timestamp": "--timestamp or --until",
}


def metadata_hint(where: Filter) -> str | None:
    """Return a hint if a filter seems to compare a record's offset, partition or timestamp, which it cannot do."""
    unquoted = re.sub(r'"(?:[^"\\]|\\.)*"', '""', where.text)
    found = re.search(rf"(?:^|[\s(])-?({'|'.join(_METADATA_OPTIONS)})\s*(?:[<>=:]|!=)", unquoted)
    if found is None:
        return None
    return (
        f"Hint: --where searches for {found[1]!r} as text. Use {_METADATA_OPTIONS[found[1]]} to select by {found[1]}, "
        f"or .{found[1]} for a JSON field."
    )


class RecordSelector:
    """The decoder and the `--where` filter of one `consume` command."""

    def __init__(self, cluster: ClusterClient, options: ConsumeOptions) -> None:
        self._cluster = cluster
        self._where = options.where
        self._is_endless = not options.stops_at_end  # so a warning cannot wait for the end
        self._decoder: RecordDecoder | None = None
        self._undecoded = 0
        self._filter_warnings: set[str] = set()
        self._warn_once(options.where.warnings if options.where else ())
        registry = options.registry
        is_needed = bool(options.where) or not options.raw
        is_for_programs = options.raw or options.as_json or options.template is not None
        if registry is not None and (is_needed if registry.is_selected else not is_for_programs):
            self._decoder = _create_decoder(registry, cluster)
        self._may_discover = is_needed and self._decoder is None and not is_registry_disabled()
        self._subjects = None if is_registry_disabled() else Subjects(cluster, registry)

    def may_wait_or_warn(self, record: Consumed) -> bool:
        """Return False if `decode` would return the record unchanged, and `select` would only apply the filter."""
        key, value, headers = record.key, record.value, record.headers
        may_have_id = headers or (value and value[0] == 0) or (key and key[0] == 0)  # faster than `read_frame`
        if not (may_have_id and (self._may_discover or self._decoder or self._where)):
            return False
        return bool(read_frame(value, "value", headers) or read_frame(key, "key", headers))

    async def decode(self, record: Consumed) -> tuple[Consumed, dict[str, Any]]:
        """Return the decoded record and its additional fields for `--json`."""
        if self._may_discover and _parts_with_schema(record):
            self._may_discover = False
            await self._discover()
        return (record, {}) if self._decoder is None else await self._decoder.decode(record)

    def may_lack_schema(self, record: Consumed) -> bool:
        """Return False if `parts_without_schema` would find nothing in a record that needs no decoding."""
        if self._subjects is None:
            return False
        if record.key is not None and self._subjects.may_have(f"{record.topic}-key"):
            return True
        return record.value is not None and self._subjects.may_have(f"{record.topic}-value")

    async def parts_without_schema(self, record: Consumed, fields: dict[str, Any]) -> list[str]:
        """Return the parts of a record that are plain data although its topic has a schema for them.

        A topic has a schema if its subject exists, or if an earlier record was decoded: not all subjects are named
        after their topic. `fields` is the result of `decode`.
        """
        if self._subjects is None:
            return []
        self._subjects.known |= {f"{record.topic}-{part}": True for part in PARTS if part in fields}
        return [part for part in plain_parts(record) if await self._subjects.has(f"{record.topic}-{part}")]

    async def _discover(self) -> None:
        from blumfeld.cli.registry.registry_discovery import UnusableRegistry, find_registry

        try:
            registry = await find_registry(self._cluster)
        except UnusableRegistry as error:
            warn(f"records are not decoded. {error.message}")
            return
        except (ClientError, NodeConnectionError):  # the next fetch retries or reports this
            return
        if registry is not None and sys.stdout.isatty():
            self._decoder = _create_decoder(registry, self._cluster)
        elif registry is not None:
            click.echo(f"Hint: redirected output is not decoded. To decode it, add --registry {registry.url}", err=True)

    async def select(self, record: Consumed) -> tuple[Consumed, dict[str, Any]] | None:
        """Return the result of `decode` if the record matches the filter, and otherwise None."""
        decoded, fields = await self.decode(record)
        if not self._where:
            return decoded, fields
        if any(part not in fields and not _holds_json(record, part) for part in _parts_with_schema(record)):
            self._undecoded += 1
            if self._undecoded == 1 and self._is_endless:
                self._warn(f"{record.topic}-{record.partition} at offset {record.offset}")
        return (decoded, fields) if self._apply_filter(Content(decoded, fields)) else None

    async def matches(self, record: Consumed) -> bool:
        """Return whether a record matches the filter."""
        return await self.select(record) is not None

    def may_match(self, record: Record) -> bool:
        """Return False if a record is known not to match the filter without a request to the registry."""
        if not _parts_with_schema(record):
            return self._apply_filter(Content(record))
        consumed = Consumed("", 0, record.offset, record.timestamp, record.key, record.value, record.headers)
        decoded = None if self._decoder is None else self._decoder.decode_cached(consumed)
        return decoded is None or self._apply_filter(Content(*decoded))

    def _apply_filter(self, content: Content) -> bool:
        """Return whether a record matches, and print the filter's new warnings at once."""
        assert self._where is not None
        is_match = self._where.matches(content)
        if content.warnings:
            self._warn_once(content.warnings)
        return is_match

    def _warn_once(self, warnings: Iterable[str]) -> None:
        for warning in warnings:
            if warning not in self._filter_warnings:
                self._filter_warnings.add(warning)
                warn(warning)

    def report(self) -> None:
        """Print how many records the filter had to compare undecoded, if any."""
        if self._undecoded > self._is_endless:
            self._warn(f"{self._undecoded:,} record{'' if self._undecoded == 1 else 's'}")

    def _warn(self, records: str) -> None:
        fix = "" if self._decoder else " Use --registry to decode records that have a schema ID."
        warn(f"--where could not decode {records} and searched the raw bytes instead.{fix}")


def _create_decoder(registry: RegistryOptions, cluster: ClusterClient) -> RecordDecoder:
    from blumfeld.cli.records.record_decoding import RecordDecoder

    return RecordDecoder(registry, cluster)


def _parts_with_schema(record: Consumed | Record) -> list[str]:
    return [part for part in PARTS if read_frame(getattr(record, part), part, record.headers)]


def _holds_json(record: Consumed, part: str) -> bool:
    """Return whether a key or value is a JSON Schema document, which the filter reads without the registry."""
    return isinstance(parsed(getattr(record, part)), dict | list)
