"""`kafka-get-offsets`: print the offset of each partition at a given time."""

from __future__ import annotations

import re
import sys
from argparse import Namespace
from collections.abc import Container, Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.cli.kafka_tools.common import LastValue, SingleValue, ToolParser, run_with_client, topic_pattern

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_TIMES: Final = {"latest": -1, "earliest": -2, "max-timestamp": -3, "earliest-local": -4, "latest-tiered": -5}
_RULE: Final = re.compile(r"([^:]*)(?::(?:(\d+)|(\d*)-(\d*))?)?")
_PARTITION_LIMIT: Final = 2**31


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-get-offsets` tool and return its exit code."""
    parser = ToolParser("kafka-get-offsets")
    parser.add_bootstrap("--broker-list")
    parser.add_argument("--topic", action=SingleValue, metavar="REGEX")
    parser.add_argument("--partitions", action=SingleValue, metavar="0,1")
    parser.add_argument("--topic-partitions", action=SingleValue, metavar="REGEX:0,REGEX:2-4")
    parser.add_argument("--time", action=LastValue, help=f"Unix milliseconds, or one of {', '.join(_TIMES)}.")
    parser.add_argument("--exclude-internal-topics", action="store_true")
    options = parser.parse(arguments)
    options.time = "latest" if options.time is None else options.time
    return run_with_client(options, lambda cluster: _print_offsets(cluster, options), errors=sys.stderr)


def _rules(options: Namespace) -> list[tuple[re.Pattern[str], Container[int]]]:
    """Return the selected partitions for each topic pattern. Raises ValueError."""
    if options.topic_partitions is None:
        if not re.fullmatch(r"(\d+(,\d+)*)?", options.partitions or ""):
            raise ValueError(f"--partitions must be a list such as 0,1, but is {options.partitions!r}")
        listed = {int(index) for index in options.partitions.split(",")} if options.partitions else None
        return [(topic_pattern(options.topic), listed or range(_PARTITION_LIMIT))]
    if options.topic or options.partitions:
        raise ValueError("--topic-partitions cannot be used with --topic or --partitions")
    rules: list[tuple[re.Pattern[str], Container[int]]] = []
    for rule in options.topic_partitions.rstrip(",").split(","):
        if (matched := _RULE.fullmatch(rule)) is None:
            raise ValueError(f"--topic-partitions needs TOPIC, TOPIC:N or TOPIC:FIRST-END, but has {rule!r}")
        topic, only, first, end = matched.groups()
        selected = [int(only)] if only else range(int(first or 0), int(end or _PARTITION_LIMIT))
        rules.append((topic_pattern(topic), selected))
    return rules


async def _print_offsets(cluster: ClusterClient, options: Namespace) -> None:
    from blumfeld.client.admin.gaps import Gaps
    from blumfeld.client.admin.partition_offsets import offsets_of_leader
    from blumfeld.client.admin.topology import describe_partitions

    if options.time not in _TIMES and not re.fullmatch(r"-[1-5]|\d{1,18}", options.time):
        raise ValueError(f"--time must be Unix milliseconds or one of {', '.join(_TIMES)}, but is {options.time!r}")
    time, rules = int(_TIMES.get(options.time, options.time)), _rules(options)
    partitions = [
        key
        for key, state in (await describe_partitions(cluster)).items()
        if any(pattern.fullmatch(key.topic) and key.partition in selected for pattern, selected in rules)
        and not (state.is_internal and options.exclude_internal_topics)
    ]
    if not partitions:
        from blumfeld.cli.admin.hidden_topics import warn_if_denied

        await warn_if_denied(cluster, options.topic or "")
        raise ValueError("no partition matches the options. List the topics with kafka-topics --list.")
    gaps = Gaps(cluster)
    results = await gaps.ask_leaders(
        "listing offsets", partitions, lambda node, led: offsets_of_leader(gaps.cluster, node, led, time)
    )
    for key in sorted(results, key=str):  # Kafka puts partition 10 before 2
        if isinstance(result := results[key], Exception):
            print(f"Skip getting offsets for topic-partition {key} due to error: {result}", file=sys.stderr)
        elif result >= 0:
            print(f"{key.topic}:{key.partition}:{result}")
