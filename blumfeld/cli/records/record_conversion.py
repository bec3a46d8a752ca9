"""Convert the input lines of `blumfeld produce` to messages."""

from __future__ import annotations

import codecs
import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from blumfeld.cli.records.input_lines import is_legacy_text
from blumfeld.cli.records.record_replay import Replay, read_retention_ms
from blumfeld.client import record_json
from blumfeld.client.producing import Message

if TYPE_CHECKING:
    from blumfeld.cli.records.produce_options import ProduceOptions
    from blumfeld.cli.records.record_encoding import RecordEncoder
    from blumfeld.client.cluster import ClusterClient

LineConverter = Callable[[bytes], Message | None]


async def create_converter(
    cluster: ClusterClient, options: ProduceOptions, encoder: RecordEncoder | None
) -> LineConverter:
    """Return the function that converts an input line into a message, or into None if the line is skipped."""
    if options.from_json:
        partitions = len((await cluster.topic(options.topic, create=True, leading=())).partitions)
        retention_ms = None if options.now else await read_retention_ms(cluster, options.topic)
        replay = Replay(options, partitions, retention_ms, cluster.env.clock.time_ms)
        return _from_json_line(replay, (encoder or record_json).from_fields)
    has_warned = options.quiet or options.encoding is not None
    convert = _from_line(options.key, options.key_separator, options.headers, options.partition, has_warned=has_warned)
    if options.tombstone:
        convert = _as_tombstone(convert, skips_blank_lines=not options.arguments)
    if encoder is not None:
        skips_blank_lines = not (options.arguments or options.raw or options.tombstone)
        convert = _with_encoder(convert, encoder, skips_blank_lines=skips_blank_lines)
    return convert


def _from_line(
    key: str | None,
    separator: bytes | None,
    headers: Sequence[tuple[str, str]],
    partition: int | None,
    *,
    has_warned: bool,
) -> LineConverter:
    """Return a function that converts an input line into a message.

    If there is a key separator, the function splits the line into a key and a value.
    """
    pairs = tuple((name, os.fsencode(value)) for name, value in headers)
    default_key = None if key is None else os.fsencode(key)

    def message(line: bytes) -> Message:
        nonlocal has_warned
        if not has_warned and is_legacy_text(line):
            click.echo(
                "Warning: the input is not valid UTF-8 and is sent unchanged. Use --encoding NAME to convert it.",
                err=True,
            )
            has_warned = True
        if separator and separator in line:
            line_key, _, value = line.partition(separator)
            return Message(value, line_key, pairs, None, partition)
        return Message(line, default_key, pairs, None, partition)

    return message


def _as_tombstone(to_message: LineConverter, *, skips_blank_lines: bool) -> LineConverter:
    def message(line: bytes) -> Message | None:
        plain = None if skips_blank_lines and not line else to_message(line)
        return None if plain is None else replace(plain, key=line, value=None)

    return message


def _with_encoder(to_message: LineConverter, encoder: RecordEncoder, *, skips_blank_lines: bool) -> LineConverter:
    def message(line: bytes) -> Message | None:
        plain = None if skips_blank_lines and encoder.skips(line) else to_message(line)
        return None if plain is None else encoder.encode(plain)

    return message


def _from_json_line(replay: Replay, from_fields: Callable[[dict[str, Any]], Message]) -> LineConverter:
    def message(line: bytes) -> Message | None:
        plain = line.removeprefix(codecs.BOM_UTF8)  # concatenated files can have a BOM on any line
        if not plain.strip():
            return None
        fields = record_json.parse_line(plain)
        return replay.adjust(from_fields(fields), fields.get("topic"))

    return message
