"""`blumfeld consume`: print the records of topics to standard output."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import ExitStack, aclosing, contextmanager, suppress
from functools import partial
from string import Formatter
from typing import Any, NamedTuple

import click

from blumfeld.cli.broker_options import Integer
from blumfeld.cli.commands.completion import complete_groups, complete_topics
from blumfeld.cli.progress import ProgressBar
from blumfeld.cli.record_selection import RecordSelector, metadata_hint
from blumfeld.cli.registry_options import RegistryOptions, registry_options
from blumfeld.cli.session import EMPTY_CELL, client_command, parse_escapes, parse_timestamp
from blumfeld.client import exact_json
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.filters import Filter
from blumfeld.client.errors import CorruptRecords
from blumfeld.client.record_json import text, to_fields

FIELDS = "{topic} {partition} {offset} {timestamp} {key} {value} {headers}"
LINE_END = b"\n"
MAX_RANGE_BYTES = 512 << 20
"""The limit on the records that `--ranges` holds in memory to merge them."""
_FORMAT_ERRORS = (LookupError, AttributeError, ValueError, TypeError, OverflowError, MemoryError)


class Template(NamedTuple):
    """A `--format` template, which is a Python format string over the fields of a record."""

    text: str
    ends_line: bool
    """Whether the template ends with an escaped newline, which replaces the default delimiter."""

    def render(self, record: Consumed) -> str:
        """Format a record. Raises ClickException if the template cannot be applied to its fields."""
        fields = to_fields(record)
        with suppress(*_FORMAT_ERRORS):
            return self.text.format(**fields)  # much faster than a Formatter
        try:
            return _NullFormatter().format(self.text, **fields)
        except _FORMAT_ERRORS as error:
            raise click.ClickException(
                f"--format cannot print {record.topic}-{record.partition} at offset {record.offset}: "
                f"{str(error) or 'the result is too large'}. Change the format, or use --json."
            ) from error


class _NullFormatter(Formatter):
    """A formatter that treats a null or missing part of a record as the text `None`, which a plain `{key}` prints."""

    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        try:
            value, name = super().get_field(field_name, args, kwargs)
        except (LookupError, AttributeError, TypeError):
            value, name = None, field_name
        return value, name

    def format_field(self, value: Any, format_spec: str) -> str:
        return format("None" if value is None else value, format_spec)


def parse_template(given: str) -> Template:
    r"""Validate a `--format` template, and convert `\t` and `\n`.

    Backslashes are special only before these two letters, where a doubled one stands for itself.
    """

    def unescape(found: re.Match[str]) -> str:
        pairs, is_escape = divmod(len(found[1]), 2)
        return "\\" * pairs + ({"t": "\t", "n": "\n"}[found[2]] if is_escape else found[2])

    template = re.sub(r"(\\+)([tn])", unescape, given)
    try:
        template.format(**to_fields(Consumed("topic", 0, 0, 0, b"key", b"value", ())))
    except _FORMAT_ERRORS as error:
        raise click.BadParameter(
            f"{given!r} is not a valid format: {error}. The available fields are {FIELDS}."
        ) from error
    if "{" not in template and re.search("%[kopstT]", template):
        click.echo(f"--format prints % literally. Its fields are {FIELDS}.", err=True)
    return Template(template, template.endswith("\n") and not given.endswith("\n"))


def parse_offset_ranges(given: str) -> dict[int, range]:
    """Convert a `--ranges` value to offsets by partition. Raises ValueError."""
    from blumfeld.client.consumer.ranges import parse_ranges

    return parse_ranges(given)


@click.command("consume")
@click.argument("topic", nargs=-1, required=True, metavar="TOPIC…", shell_complete=complete_topics)
@click.option(
    "--from-start",
    "--from-beginning",
    is_flag=True,
    help="Start at the earliest offset instead of waiting for new records.",
)
@click.option("--offset", type=Integer(min=0), help="Start at this offset in each partition.")
@click.option(
    "--timestamp",
    type=parse_timestamp,
    metavar="TIME",
    help=(
        "Start at the first record at or after TIME: a date such as 2026-01-31T18:00 (UTC), an age such as 90m or "
        "PT1H30M, or Unix milliseconds."
    ),
)
@click.option(
    "--until",
    type=parse_timestamp,
    metavar="TIME",
    help=(
        "End time, written like --timestamp: stop each partition before its first record at or after TIME, or at its "
        "current end. The default start is then the earliest offset. For an end offset, use --ranges."
    ),
)
@click.option(
    "--tail",
    type=Integer(min=1),
    metavar="N",
    help="Start with the last N records of all partitions together, by timestamp. With --where, the last N matches.",
)
@click.option(
    "--ranges",
    type=parse_offset_ranges,
    metavar="PARTITION:FIRST-LAST,…",
    help="Print one topic from a start offset to an end offset, such as 0:120-179,1:0-54, merged by timestamp.",
)
@click.option("--newest-first", is_flag=True, help="Print the records of --ranges in reverse order.")
@click.option("-p", "--partition", type=int, multiple=True, help="Consume only this partition; repeatable.")
@click.option(
    "-g",
    "--group",
    metavar="NAME",
    shell_complete=complete_groups,
    help=(
        "Join this consumer group, resume from its committed offsets, and commit the offsets of the printed records. "
        "With --no-follow, exit at the end of the assigned partitions."
    ),
)
@click.option("-n", "--count", type=Integer(min=1), help="Exit after printing this many records.")
@click.option(
    "-f",
    "--follow/--no-follow",
    default=None,
    help=(
        "Keep waiting for new records at the end of the topic.  [default: follow, unless --from-start, --offset, "
        "--timestamp, --until or --tail is given]"
    ),
)
@click.option(
    "--where",
    type=Filter,
    metavar="TEXT",
    help=(
        "Print only records that match this filter, such as 'word', 'key:table-4', '.customer.name=Ada "
        ".amount > 10', 'tea OR coffee' or '-cancelled'."
    ),
)
@click.option("--headers", "with_headers", is_flag=True, help="Print record headers.")
@click.option(
    "--format",
    "template",
    type=parse_template,
    metavar="TEXT",
    help=f"Python format string for each record, with the fields {FIELDS}. \\t is a tab and \\n a newline.",
)
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print one JSON object per record, in the format that `blumfeld produce --json` reads.",
)
@click.option(
    "--raw", is_flag=True, help="Print only the raw value bytes, with no separator unless --delimiter is given."
)
@click.option(
    "--delimiter",
    type=parse_escapes,
    metavar="TEXT",
    help="Separator printed after each record, such as '\\n' or '\\0'.  [default: newline; none with --raw]",
)
@click.option("--read-committed", is_flag=True, help="Skip records of open and aborted transactions.")
@registry_options
@client_command
async def command(
    cluster: ClusterClient,
    topic: tuple[str, ...],
    from_start: bool,
    offset: int | None,
    timestamp: int | None,
    until: int | None,
    tail: int | None,
    ranges: dict[int, range] | None,
    newest_first: bool,
    partition: tuple[int, ...],
    group: str | None,
    count: int | None,
    follow: bool | None,
    where: Filter | None,
    with_headers: bool,
    template: Template | None,
    as_json: bool,
    raw: bool,
    delimiter: bytes | None,
    read_committed: bool,
    registry: RegistryOptions | None,
) -> None:
    """Print the records of each TOPIC. By default, wait for new records.

    Keys and values that have a schema are printed and filtered as JSON, with --registry or, on a terminal, with the
    registry of `blumfeld up --registry`. With several topics, each line of the default format starts with its topic.

    \b
    Examples:
      blumfeld consume orders --from-start
      blumfeld consume orders refunds --tail 10 --follow
      blumfeld consume orders --timestamp 15m --format '{offset}\\t{value}'
      blumfeld consume orders --timestamp 2h --until 1h
      blumfeld consume orders --ranges 0:120-179
      blumfeld consume orders --group billing --from-start --no-follow
    """
    if raw and (as_json or template is not None or with_headers):
        raise click.UsageError("--raw prints only values and cannot be combined with --json, --format or --headers.")
    if group is not None and (partition or offset is not None or timestamp is not None):
        raise click.UsageError(
            "--group resumes from the committed offsets, so it cannot be combined with --partition, --offset or "
            "--timestamp."
        )
    if group is not None and where:
        raise click.UsageError(
            "--group cannot be combined with --where, because records that are filtered out would be committed too."
        )
    if tail is not None and (from_start or (offset, timestamp, group) != (None, None, None)):
        raise click.UsageError("--tail cannot be combined with --from-start, --offset, --timestamp or --group.")
    if until is not None and (follow or (tail, ranges, group) != (None, None, None)):
        raise click.UsageError("--until cannot be combined with --follow, --tail, --ranges or --group.")
    if until is not None and timestamp is not None and until < timestamp:
        raise click.UsageError("--until is earlier than --timestamp. Give the start time with --timestamp.")
    from_start = from_start or (until is not None and offset is None and timestamp is None)
    if where and (hint := metadata_hint(where)):
        click.echo(hint, err=True)
    topics = tuple(dict.fromkeys(topic))
    has_other_start = from_start or partition or any(given is not None for given in (offset, timestamp, tail, group))
    if ranges and (has_other_start or follow or len(topics) > 1):
        raise click.UsageError("--ranges takes one topic, and no other option that selects partitions or offsets.")
    if newest_first and not ranges:
        raise click.UsageError("--newest-first requires --ranges.")
    end = delimiter if delimiter is not None else b"" if raw or (template and template.ends_line) else LINE_END
    reads_existing = from_start or (offset, timestamp, tail, ranges) != (None, None, None, None)
    stops_at_end = reads_existing and not follow and group is None
    is_for_programs = raw or as_json or template is not None
    selector = RecordSelector(
        cluster, registry, where, is_raw=raw, is_for_programs=is_for_programs, is_endless=not stops_at_end
    )
    printed = 0

    async def show(record: Consumed, *, is_match: bool = False) -> None:
        """Print the record if it matches the filter."""
        nonlocal printed
        selected = await (selector.decode if is_match else selector.select)(record)
        if selected is None:
            return
        printed += 1
        if raw:
            click.echo((record.value or b"") + end, nl=False)
            return
        decoded, fields = selected
        if as_json:
            line = _render_json(to_fields(record) | fields)
        elif template is not None:
            line = template.render(decoded)
        else:
            line = _render(decoded, with_topic=len(topics) > 1, with_headers=with_headers)
        click.echo(line, nl=end == LINE_END)
        if end != LINE_END:
            click.echo(end, nl=False)

    if ranges:
        from blumfeld.client.consumer.ranges import interleave

        matches = await _matches_in(cluster, topics[0], ranges, selector, read_committed=read_committed)
        for record in interleave(matches, lambda record: record, newest_first=newest_first)[:count]:
            await show(record, is_match=True)
        selector.report()
        return
    if group is not None:
        reset = EARLIEST if from_start else LATEST
        async with aclosing(
            _consume_in_group(
                cluster, topics, group, reset, count, follow=follow is not False, read_committed=read_committed
            )
        ) as group_records:
            with _explain_corruption(group):
                async for record in group_records:
                    await show(record)
        return
    consumer = Consumer(cluster, read_committed=read_committed)
    partitions = sorted(set(partition)) or None
    ends = {name: await consumer.offsets(name, partitions, LATEST) for name in topics}
    if from_start and offset is None:
        offset = 0
    positions = {name: await _start_positions(consumer, name, ends[name], offset, timestamp) for name in topics}
    total = sum(max(ends[name][index] - at, 0) for name in topics for index, at in positions[name].items())
    with ExitStack() as stack:
        stack.callback(selector.report)
        if tail is not None:
            from blumfeld.client.consumer.newest import newest_records

            tests = (selector.may_match, selector.matches) if where else (None, None)
            newest = await newest_records(cluster, ends, tail, *tests, read_committed=read_committed)
            for record in newest.records[:count]:
                await show(record, is_match=True)
            if newest.damage:
                raise click.ClickException(f"Skipped corrupt batches, such as {newest.damage[0]}.")
            if printed and (stops_at_end or printed == count):
                return
        if sys.stdout.isatty() and sys.stderr.isatty():
            if stops_at_end and not total:
                await _explain_no_records(consumer, ends, shows_offsets=offset is not None and timestamp is None)
            elif not reads_existing:
                hint = "Waiting for new records. Use --from-start to print existing records. Press Ctrl-C to stop."
                click.echo(hint, err=True)
        stack.enter_context(_explain_corruption())
        shows_progress = stops_at_end and tail is None and not sys.stdout.isatty()
        bar = stack.enter_context(ProgressBar("consuming", total, "records", enabled=shows_progress))
        async for record in consumer.records_of(positions, stop_at=ends if stops_at_end else None):
            bar.advance()
            if until is not None:
                # ListOffsets cannot find this end: it may return an out-of-order record that precedes the start.
                stop_at = ends[record.topic]
                if record.timestamp >= until:
                    stop_at[record.partition] = min(stop_at[record.partition], record.offset)
                if record.offset >= stop_at[record.partition]:
                    continue
            await show(record)
            if printed == count:
                break


async def _matches_in(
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


async def _start_positions(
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
def _explain_corruption(group: str | None = None) -> Iterator[None]:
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


async def _consume_in_group(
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


async def _explain_no_records(
    consumer: Consumer, ends: Mapping[str, Mapping[int, int]], *, shows_offsets: bool
) -> None:
    ranges = []
    for topic, end in ends.items() if shows_offsets else ():
        starts = sorted((await consumer.offsets(topic, end, EARLIEST)).items())
        ranges += [f"{topic}-{index} has offsets {at} to {end[index] - 1}" for index, at in starts if at < end[index]]
    hint = ", ".join(ranges[:5]) + (", …" if ranges[5:] else ".") if ranges else "Use --follow to wait for new records."
    click.echo(f"No records found in {', '.join(ends)}. {hint}", err=True)


def _render_json(fields: Mapping[str, Any]) -> str:
    line = exact_json.dumps(fields, ensure_ascii=sys.stdout.encoding.lower() != "utf-8")
    return line.encode(errors="backslashreplace").decode()  # a decoded JSON value can contain a lone surrogate


def _render(record: Consumed, *, with_topic: bool, with_headers: bool) -> str:
    value = text(record.value) if record.value is not None else "(null)"
    line = f"{value}" if record.key is None else f"{text(record.key)}\t{value}"
    if with_headers:
        headers = " ".join(f"{name}={text(content)}" for name, content in record.headers)
        line = f"{headers or EMPTY_CELL}\t{line}"
    return f"{record.topic}\t{line}" if with_topic else line
