"""`blumfeld consume`: print the records of topics to standard output."""

from __future__ import annotations

import sys
from contextlib import ExitStack, aclosing

import click

from blumfeld.cli.broker_options import Integer
from blumfeld.cli.commands.completion import complete_groups, complete_topics
from blumfeld.cli.progress import ProgressBar
from blumfeld.cli.record_output import FIELDS, LINE_END, Template, parse_template, render, render_json
from blumfeld.cli.record_reading import (
    consume_in_group,
    explain_corruption,
    explain_no_records,
    matches_in,
    start_positions,
)
from blumfeld.cli.record_selection import RecordSelector, metadata_hint
from blumfeld.cli.registry_options import RegistryOptions, registry_options
from blumfeld.cli.session import client_command, parse_escapes, parse_timestamp
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.filters import Filter
from blumfeld.client.record_json import to_fields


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
            line = render_json(to_fields(record) | fields)
        elif template is not None:
            line = template.render(decoded)
        else:
            line = render(decoded, with_topic=len(topics) > 1, with_headers=with_headers)
        click.echo(line, nl=end == LINE_END)
        if end != LINE_END:
            click.echo(end, nl=False)

    if ranges:
        from blumfeld.client.consumer.ranges import interleave

        matches = await matches_in(cluster, topics[0], ranges, selector, read_committed=read_committed)
        for record in interleave(matches, lambda record: record, newest_first=newest_first)[:count]:
            await show(record, is_match=True)
        selector.report()
        return
    if group is not None:
        reset = EARLIEST if from_start else LATEST
        async with aclosing(
            consume_in_group(
                cluster, topics, group, reset, count, follow=follow is not False, read_committed=read_committed
            )
        ) as group_records:
            with explain_corruption(group):
                async for record in group_records:
                    await show(record)
        return
    consumer = Consumer(cluster, read_committed=read_committed)
    partitions = sorted(set(partition)) or None
    ends = {name: await consumer.offsets(name, partitions, LATEST) for name in topics}
    if from_start and offset is None:
        offset = 0
    positions = {name: await start_positions(consumer, name, ends[name], offset, timestamp) for name in topics}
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
                await explain_no_records(consumer, ends, shows_offsets=offset is not None and timestamp is None)
            elif not reads_existing:
                hint = "Waiting for new records. Use --from-start to print existing records. Press Ctrl-C to stop."
                click.echo(hint, err=True)
        stack.enter_context(explain_corruption())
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
