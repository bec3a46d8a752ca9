"""Read the records of `blumfeld consume`: by position, by offset ranges or as a member of a group."""

from __future__ import annotations

import shlex
import sys
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager, suppress
from functools import partial

import click

from blumfeld.cli.record_selection import RecordSelector
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.errors import CorruptRecords

MAX_RANGE_BYTES = 512 << 20
"""The limit on the records that `--ranges` holds in memory to merge them."""


async def matches_in(
    cluster: ClusterClient, topic: str, ranges: Mapping[int, range], selector: RecordSelector, *, read_committed: bool
) -> list[Consumed]:
    """Return the records in `ranges` that match the filter."""
    from blumfeld.client.consumer.ranges import records_in

    matches, size = [], 0
    async with aclosing(records_in(cluster, topic, ranges, read_committed=read_committed)) as records:
        async for record in records:
            if await selector.matches(record):
                matches.append(record)
                parts = (record.key, record.value, *(value for _, value in record.headers))
                size += sum(128 + len(part or b"") for part in parts)  # with the objects' own memory
            if size > MAX_RANGE_BYTES:
                raise click.ClickException(
                    f"--ranges selects more than {MAX_RANGE_BYTES >> 20} MiB, which is too much to merge in memory. "
                    "Use shorter ranges, or --partition with --offset and --count."
                )
    return matches


async def start_positions(
    consumer: Consumer, topic: str, ends: Mapping[int, int], offset: int | None, timestamp: int | None
) -> dict[int, int]:
    """Return the first offset to read in each partition of `ends`. The default is the partition's end."""
    if timestamp is not None:
        found = await consumer.offsets(topic, ends, timestamp)
        return {index: found[index] if found[index] >= 0 else end for index, end in ends.items()}
    if offset is not None:
        return {index: max(offset, start) for index, start in (await consumer.offsets(topic, ends, EARLIEST)).items()}
    return dict(ends)


@contextmanager
def explain_corruption(group: str | None = None) -> Iterator[None]:
    """Convert CorruptRecords into a CLI error that explains how to skip the corrupt batch."""
    try:
        yield
    except CorruptRecords as error:
        topic, partition, offset = error.topic, error.partition, error.next_offset
        skip = f"consume {topic} --partition {partition} --offset {offset}"
        if group is not None:
            skip = f"groups {shlex.quote(group)} --reset --topic {topic}:{partition} --to-offset {offset} --execute"
        raise click.ClickException(
            f"{error}\nTo skip the batch, run `blumfeld {skip}`."
            " Other replicas may have an intact copy: `blumfeld dump-log` verifies their log files."
        ) from error


async def consume_in_group(
    cluster: ClusterClient,
    topics: Sequence[str],
    group: str,
    reset: int,
    count: int | None,
    *,
    follow: bool,
    read_committed: bool,
) -> AsyncGenerator[Consumed, None]:
    """Consume `topics` as a member of `group` and yield their records.

    Stop after `count` records or, without `follow`, once the group has committed the offsets at which the assigned
    partitions ended at the start. Offsets are committed after the caller has processed each batch.
    """
    from blumfeld.client.consumer.group_consumer import MAX_RECORDS, GroupConsumer
    from blumfeld.client.errors import Rebalanced

    is_assigned = False  # A member without partitions is finished, unless the group is still rebalancing.

    async def set_assigned(value: bool, _: object) -> None:
        nonlocal is_assigned
        is_assigned = value

    ends: dict[tuple[str, int], int] = {}
    for topic in topics:
        await cluster.topic(topic, leading=())
        if not follow:
            found = await Consumer(cluster, read_committed=read_committed).offsets(topic, None, LATEST)
            ends |= {(topic, index): end for index, end in found.items()}
    if follow and sys.stdout.isatty() and sys.stderr.isatty():
        click.echo(f"Waiting for records in group {group}. Press Ctrl-C to stop.", err=True)
    remaining, committed = count, dict[tuple[str, int], int]()
    async with GroupConsumer(
        cluster,
        group,
        topics,
        reset=reset,
        read_committed=read_committed,
        on_assigned=partial(set_assigned, True),
        on_revoked=partial(set_assigned, False),
    ) as consumer:
        while remaining is None or remaining > 0:
            records = await consumer.poll(max_records=MAX_RECORDS if remaining is None else min(remaining, MAX_RECORDS))
            for record in records:
                yield record
            # Commit even without records, so that the group does not miss records produced later.
            if (positions := consumer.positions) != committed:
                with suppress(Rebalanced):  # the partition's new owner receives these records again
                    await consumer.commit(positions)
                    committed = positions
            if not follow and is_assigned and all(committed.get(at, -1) >= ends.get(at, 0) for at in consumer.owned):
                return
            remaining = None if remaining is None else remaining - len(records)


async def explain_no_records(consumer: Consumer, ends: Mapping[str, Mapping[int, int]], *, shows_offsets: bool) -> None:
    ranges = []
    for topic, end in ends.items() if shows_offsets else ():
        starts = sorted((await consumer.offsets(topic, end, EARLIEST)).items())
        ranges += [f"{topic}-{index} has offsets {at} to {end[index] - 1}" for index, at in starts if at < end[index]]
    hint = ", ".join(ranges[:5]) + (", …" if ranges[5:] else ".") if ranges else "Use --follow to wait for new records."
    click.echo(f"No records found in {', '.join(ends)}. {hint}", err=True)
