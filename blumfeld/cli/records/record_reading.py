"""Read the records of `blumfeld consume`: by position, by offset ranges or as a member of a group."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import aclosing, contextmanager

import click

from blumfeld.cli.common.advice import advice
from blumfeld.cli.common.progress import ProgressBar
from blumfeld.cli.records.consume_options import ConsumeOptions
from blumfeld.cli.records.record_output import RecordPrinter
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.position import Cause, Jump, in_unchanged_logs
from blumfeld.client.consumer.reader import Reader
from blumfeld.client.consumer.time_lookup import first_offsets_at
from blumfeld.client.errors import CorruptRecords
from blumfeld.env.printable import warn

MAX_RANGE_BYTES = 512 << 20
"""The limit on the records that `--ranges` holds in memory to merge them."""


class _JumpNotices:
    """The warnings of a reader that follows. A replaced topic gets one for all its partitions."""

    def __init__(self) -> None:
        self._new_topic_ids: dict[str, bytes | None] = {}

    async def report(self, jump: Jump) -> int:
        """Print a warning, and return the offset at which to continue."""
        if jump.cause is not Cause.REPLACED or self._new_topic_ids.get(jump.topic) != jump.position.topic_id:
            warn(jump.notice)
        if jump.cause is Cause.REPLACED:
            self._new_topic_ids[jump.topic] = jump.position.topic_id
        return jump.position.offset


async def print_from_positions(cluster: ClusterClient, options: ConsumeOptions, printer: RecordPrinter) -> None:
    """Print the records from the start position that the options select, without a group."""
    consumer = Consumer(cluster, read_committed=options.read_committed)
    partitions = sorted(set(options.partition)) or None
    if options.read_committed and options.stops_at_end:
        for name in options.topics:
            await _warn_of_open_transactions(cluster, name, partitions)
    offset = 0 if options.from_start and options.offset is None else options.offset

    async def start_reader() -> tuple[Reader, dict[str, dict[int, int]], int]:
        """Return the reader, the end offsets, and the number of offsets between the start and the end."""
        ends = {name: await consumer.offsets(name, partitions, LATEST) for name in options.topics}
        starts = {name: await _start_positions(cluster, name, ends[name], offset, options.timestamp) for name in ends}
        if options.stops_at_end:
            reader = Reader(cluster, consumer, starts, stop_at=ends)
        else:
            reader = Reader(cluster, consumer, starts, on_jump=_JumpNotices().report, selected=partitions)
        total = sum(max(ends[name][index] - at, 0) for name in ends for index, at in starts[name].items())
        await reader.check_positions()
        return reader, ends, total

    reader, ends, total = await in_unchanged_logs(cluster, options.topics, start_reader)
    if options.tail is not None:
        await _print_tail(cluster, options, options.tail, ends, printer)
        if printer.printed and (options.stops_at_end or printer.printed == options.count):
            return
    if sys.stderr.isatty():
        if options.stops_at_end and not total:
            await _explain_no_records(consumer, ends, shows_offsets=offset is not None and options.timestamp is None)
        elif not options.reads_existing and sys.stdout.isatty():
            hint = "Waiting for new records. Use --from-start to print existing records. Press Ctrl-C to stop."
            click.echo(hint, err=True)
    shows_progress = options.stops_at_end and options.tail is None and not sys.stdout.isatty()
    batches = reader.batches() if options.stops_at_end else printer.writer.while_open(reader.batches())
    with ProgressBar("consuming", total, "records", enabled=shows_progress) as bar:
        async for records in batches:
            bar.advance(len(records))
            await printer.show_all(records if options.until is None else _before(options.until, records, ends))
            if printer.printed == options.count:
                break


async def _warn_of_open_transactions(cluster: ClusterClient, topic: str, partitions: list[int] | None) -> None:
    """Warn if an export with `--read-committed` cannot reach the end of a partition."""
    # The high watermarks are read first, so that a last stable offset is lower only if a transaction is open.
    ends = await Consumer(cluster).offsets(topic, partitions, LATEST)
    stable = await Consumer(cluster, read_committed=True).offsets(topic, ends, LATEST)
    if blocked := [f"{topic}-{index} at offset {at}" for index, at in sorted(stable.items()) if at < ends[index]]:
        warn(f"a transaction is open in {', '.join(blocked)}. Later records are not printed.")


def _before(until: int, records: list[Consumed], stop_at: Mapping[str, dict[int, int]]) -> list[Consumed]:
    """Return the records of one partition up to the first one at or after `until`, which becomes the partition's end.

    ListOffsets cannot find this end: it may return an out-of-order record that precedes the start.
    """
    for count, record in enumerate(records):
        if record.timestamp >= until:
            stop_at[record.topic][record.partition] = record.offset
            return records[:count]
    return records


async def _print_tail(
    cluster: ClusterClient, options: ConsumeOptions, tail: int, ends: dict[str, dict[int, int]], printer: RecordPrinter
) -> None:
    from blumfeld.client.consumer.newest import newest_records

    tests = (printer.selector.may_match, printer.selector.matches) if options.where else (None, None)
    newest = await newest_records(cluster, ends, tail, *tests, read_committed=options.read_committed)
    await printer.show_all(newest.records, is_match=True)
    if newest.damage:
        raise click.ClickException(f"Skipped corrupt batches, such as {newest.damage[0]}.")


async def print_ranges(
    cluster: ClusterClient, options: ConsumeOptions, ranges: Mapping[int, range], printer: RecordPrinter
) -> None:
    """Print the records in `ranges`, merged by timestamp."""
    from blumfeld.client.consumer.ranges import interleave, records_in

    matches, size = [], 0
    async with aclosing(
        records_in(cluster, options.topics[0], ranges, read_committed=options.read_committed)
    ) as records:
        async for record in records:
            if await printer.selector.matches(record):
                matches.append(record)
                parts = (record.key, record.value, *(value for _, value in record.headers))
                size += sum(128 + len(part or b"") for part in parts)  # with the objects' own memory
            if size > MAX_RANGE_BYTES:
                raise click.ClickException(
                    f"--ranges selects more than {MAX_RANGE_BYTES >> 20} MiB, which is too much to merge in memory. "
                    "Use shorter ranges, or --partition with --offset and --count."
                )
    consumer, topic = Consumer(cluster), options.topics[0]
    # This comes after the scan, because retention can delete records during it.
    await _warn_of_deleted_records(consumer, topic, {index: offsets.start for index, offsets in ranges.items()})
    if not (matches or options.where) and sys.stderr.isatty():  # also in a pipe, where a replay would send nothing
        await _explain_no_records(consumer, {topic: await consumer.offsets(topic, ranges, LATEST)}, shows_offsets=True)
    merged = interleave(matches, lambda record: record, newest_first=options.newest_first)
    await printer.show_all(merged, is_match=True)


async def _warn_of_deleted_records(consumer: Consumer, topic: str, firsts: Mapping[int, int]) -> None:
    """Warn about each partition that starts after its offset in `firsts`."""
    for index, start in sorted((await consumer.offsets(topic, firsts, EARLIEST)).items()):
        if firsts[index] < start:
            warn(f"offset {firsts[index]} has been deleted: {topic}-{index} starts at {start}.")


async def _start_positions(
    cluster: ClusterClient, topic: str, ends: Mapping[int, int], offset: int | None, timestamp: int | None
) -> dict[int, int]:
    """Return the first offset to read in each partition of `ends`. The default is the partition's end."""
    if timestamp is not None:
        return await first_offsets_at(cluster, topic, ends, timestamp)
    if offset is not None:
        starts = await Consumer(cluster).offsets(topic, ends, EARLIEST)
        if later := [f"{topic}-{index} starts at {at}" for index, at in sorted(starts.items()) if 0 < offset < at]:
            warn(f"offset {offset} has been deleted: {', '.join(later)}.")
        return {index: max(offset, start) for index, start in starts.items()}
    return dict(ends)


@contextmanager
def explain_corruption(group: str | None = None) -> Iterator[None]:
    """Convert CorruptRecords into a CLI error that explains how to skip the corrupt batch."""
    try:
        yield
    except CorruptRecords as error:
        topic, partition, offset = error.topic, error.partition, error.next_offset
        skip = advice("consume", topic, f"--partition {partition} --offset {offset}")
        if group is not None:
            skip = advice("groups", group, f"--reset --topic {topic}:{partition} --to-offset {offset} --execute")
        raise click.ClickException(
            f"{error}\nTo skip the batch, run {skip}."
            " Other replicas may have an intact copy: `blumfeld dump-log` verifies their log files."
        ) from error


async def print_in_group(cluster: ClusterClient, options: ConsumeOptions, group: str, printer: RecordPrinter) -> None:
    """Print records as a member of `group`."""
    from blumfeld.cli.records.group_reading import GroupPrinter

    await GroupPrinter(cluster, options, group, printer, _JumpNotices().report).run()


async def _explain_no_records(
    consumer: Consumer, ends: Mapping[str, Mapping[int, int]], *, shows_offsets: bool
) -> None:
    ranges = []
    for topic, end in ends.items() if shows_offsets else ():
        starts = sorted((await consumer.offsets(topic, end, EARLIEST)).items())
        ranges += [f"{topic}-{index} has offsets {at} to {end[index] - 1}" for index, at in starts if at < end[index]]
    hint = ", ".join(ranges[:5]) + (", …" if ranges[5:] else ".") if ranges else "Use --follow to wait for new records."
    click.echo(f"No records found in {', '.join(ends)}. {hint}", err=True)
