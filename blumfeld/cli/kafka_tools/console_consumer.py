"""`kafka-console-consumer`: print the records of a topic, without joining a group."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cli.kafka_tools.common import ToolParser, parse_tool_properties, run_with_client

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-console-consumer` tool and return its exit code."""
    parser = ToolParser("kafka-console-consumer")
    parser.add_bootstrap()
    parser.add_argument("--topic", required=True)
    parser.add_argument("--partition", type=int)
    parser.add_argument("--from-beginning", action="store_true")
    parser.add_argument("--max-messages", type=int, default=-1)
    parser.add_argument("--timeout-ms", type=int, help="Exit if no record arrives within this many milliseconds.")
    parser.add_argument("--property", "--formatter-property", action="append", default=[], metavar="NAME=VALUE")
    options = parser.parse(arguments)
    properties = parse_tool_properties(parser, options.property, ("print.key", "key.separator"))
    separator = properties.get("key.separator", "\t").encode() if properties.get("print.key") == "true" else None

    async def consume(cluster: ClusterClient) -> None:
        import asyncio

        from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer

        consumer = Consumer(cluster)
        partitions = None if options.partition is None else [options.partition]
        positions = await consumer.offsets(options.topic, partitions, EARLIEST if options.from_beginning else LATEST)
        records = aiter(consumer.records(options.topic, positions))
        timeout_s = None if options.timeout_ms is None else options.timeout_ms / 1000
        count = 0
        try:
            while count != options.max_messages:
                record = await asyncio.wait_for(anext(records), timeout_s)
                key = b"" if separator is None else (b"null" if record.key is None else record.key) + separator
                sys.stdout.buffer.write(key + (b"null" if record.value is None else record.value) + b"\n")
                sys.stdout.flush()
                count += 1
        except TimeoutError:
            print(f"No record received within {options.timeout_ms} ms", file=sys.stderr)
        finally:
            print(f"Processed a total of {count} messages", file=sys.stderr)

    try:
        return run_with_client(options, consume)
    except KeyboardInterrupt:
        return 0
    except BrokenPipeError:  # The reader, such as `head`, closed the pipe. Keep the flush at exit from failing too.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
