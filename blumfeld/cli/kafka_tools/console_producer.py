"""`kafka-console-producer`: produce one record for each line of standard input."""

from __future__ import annotations

import os
import re
import sys
from argparse import Namespace
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NoReturn

from blumfeld.cli.kafka_tools.common import (
    SingleValue,
    ToolParser,
    client_setting,
    is_true,
    parse_tool_properties,
    run_with_client,
)
from blumfeld.cli.records.input_lines import BYTES, InputLines, InvalidLine
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.producing import Message

_READER_DEFAULTS: Final = {
    "parse.key": "false",
    "key.separator": "\t",
    "parse.headers": "false",
    "headers.delimiter": "\t",
    "headers.separator": ",",
    "headers.key.separator": ":",
    "ignore.error": "false",
}
_CODECS: Final = ("none", "gzip", "snappy", "lz4", "zstd")
_SETTINGS: Final = ("acks", "partitioner.class", "compression.type", "enable.idempotence", "batch.size", "linger.ms")
"""The last two only tune Java's batching. This tool sends the lines that are available without waiting."""
_ROUND_ROBIN: Final = "org.apache.kafka.clients.producer.RoundRobinPartitioner"
_DEFAULT_PARTITIONING: Final = {
    "partitioner.class": ("", "org.apache.kafka.clients.producer.internals.DefaultPartitioner"),
    "partitioner.ignore.keys": ("", "false"),
    "partitioner": ("", "murmur2", "murmur2_random"),  # librdkafka
}
_READ_BYTES: Final = 64 << 10


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-console-producer` tool and return its exit code."""
    parser = ToolParser("kafka-console-producer")
    parser.add_bootstrap("--broker-list")
    parser.add_client_properties("--producer-property", _SETTINGS)
    parser.add_argument("--topic", action=SingleValue, required=True)
    parser.add_argument("--request-required-acks", dest="acks")
    parser.add_argument("--compression-codec", nargs="?", const="gzip", choices=_CODECS)
    parser.add_argument("--sync", action="store_true", help="Send one record at a time.")
    parser.add_argument("--property", "--reader-property", action="append", default=[], metavar="NAME=VALUE")
    options = parser.parse(arguments)
    partitioner = dict(options.command_property or ()).get("partitioner.class", "").strip()
    if partitioner not in (_ROUND_ROBIN, *_DEFAULT_PARTITIONING["partitioner.class"]):
        parser.error(f"partitioner.class={partitioner} is not supported; omit it, or use {_ROUND_ROBIN}")
    reader = _READER_DEFAULTS | parse_tool_properties(parser, options.property, (*_READER_DEFAULTS, "null.marker"))
    return run_with_client(options, lambda cluster: _produce(cluster, options, reader), errors=sys.stderr)


async def _produce(cluster: ClusterClient, options: Namespace, reader: Mapping[str, str]) -> None:
    from blumfeld.cli.records.line_sender import LineSender, NumberedMessage
    from blumfeld.client.producer.idempotence import NO_PRODUCER_ID
    from blumfeld.client.producer.sender import Sender
    from blumfeld.client.producing import Producer, RoundRobinProducer
    from blumfeld.protocol.compression import Codec

    acks = int(client_setting(options, "acks", ("all", "-1", "0", "1"), options.acks).replace("all", "-1"))
    codec = Codec[client_setting(options, "compression.type", _CODECS, options.compression_codec).upper()]
    choices = ("true", "false") if acks == -1 else ("false",)  # idempotence needs acks=all
    delivery = Sender(
        cluster, None if is_true(client_setting(options, "enable.idempotence", choices)) else NO_PRODUCER_ID
    )
    if options.client_properties.get("partitioner.class", "").strip() == _ROUND_ROBIN:
        producer: Producer = RoundRobinProducer(cluster, delivery)
    else:
        _warn_of_other_partitioners(options.client_properties)
        producer = Producer(cluster, delivery)
    sender = LineSender(producer, options.topic, acks, codec, cluster.env.clock.time_ms, _fail)
    number = 0
    try:
        async for lines in _read_lines():
            batch: list[NumberedMessage] = []
            for line in lines:
                number += 1
                try:
                    batch.append((number, _parse_line(line, reader)))
                except (ValueError, re.error) as error:
                    await sender.send(batch)
                    _fail(number, str(error))
                if options.sync:
                    await sender.send([batch.pop()])
            await sender.send(batch)
    finally:
        await delivery.close()


def _warn_of_other_partitioners(properties: Mapping[str, str]) -> None:
    """Warn instead of failing, because the client file is often an application's own."""
    for name, defaults in _DEFAULT_PARTITIONING.items():
        value = properties.get(name, "").strip()
        if value.lower() not in map(str.lower, defaults):
            warn(
                f"{name}={value} in the client file is not supported, so Kafka's default partitioner is used. "
                "To choose the partition, use `blumfeld produce --partition`."
            )


def _fail(number: int, reason: str) -> NoReturn:
    raise ValueError(f"cannot send line number {number}: {reason}")


async def _read_lines() -> AsyncIterator[list[str | InvalidLine]]:
    """Yield the available lines. As in Java, CR also ends a line, and U+FFFD replaces invalid UTF-8."""
    from blumfeld.env.threads import run_in_daemon_thread

    splitter, data = InputLines(BYTES), None
    while data != b"":
        data = await run_in_daemon_thread(lambda: os.read(sys.stdin.fileno(), _READ_BYTES), "stdin")
        lines: list[str | InvalidLine] = []
        for line in splitter.feed(data) if data else splitter.end():
            lines += line.decode(errors="replace").removesuffix("\r").split("\r") if isinstance(line, bytes) else [line]
        yield lines


def _parse_line(line: str | InvalidLine, reader: Mapping[str, str]) -> Message:
    """Split a line into headers, key and value. Raises ValueError if a separator is missing."""
    from blumfeld.client.producing import Message

    def split(text: str, separator: str) -> tuple[str | None, str]:
        first, found, rest = text.partition(reader[separator])
        if not found and not is_true(reader["ignore.error"]):
            raise ValueError(f"{text[:200]!r} does not contain the {separator} {reader[separator]!r}")
        return (first, rest) if found else (None, text)

    def encode(text: str | None) -> bytes | None:
        return None if text is None or text == reader.get("null.marker") else text.encode()

    if isinstance(line, InvalidLine):
        raise ValueError(line.reason)
    header_text, line = split(line, "headers.delimiter") if is_true(reader["parse.headers"]) else (None, line)
    key, line = split(line, "key.separator") if is_true(reader["parse.key"]) else (None, line)
    headers = []
    if header_text not in (None, reader.get("null.marker")):
        pairs = re.split(reader["headers.separator"], header_text or "")
        while header_text and pairs and not pairs[-1]:  # Java's split drops trailing empty strings
            pairs.pop()
        for name, value in (split(pair, "headers.key.separator") for pair in pairs):
            if name is not None and encode(name) is None:
                raise ValueError(f"a header key must not be the null.marker {name!r}")
            headers.append((value, None) if name is None else (name, encode(value)))
    return Message(encode(line), encode(key), headers)
