"""`blumfeld consume`: print the records of a topic to standard output."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import aclosing, contextmanager, suppress

import click

from blumfeld.cli.completion import groups, topics
from blumfeld.cli.progress import Bar
from blumfeld.cli.session import NOTHING, client_command, escaped
from blumfeld.cli.sources import Whole
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.client.errors import CorruptRecords
from blumfeld.client.record_json import text, to_fields

FIELDS = "{topic} {partition} {offset} {timestamp} {key} {value} {headers}"
LINE_END = b"\n"


def template_of(given: str) -> str:
    """Validate a `--format` template, which is a Python format string over the fields of a record."""
    try:
        given.format(**to_fields(Consumed("topic", 0, 0, 0, b"key", b"value", ())))
    except (LookupError, AttributeError, ValueError, TypeError) as error:
        raise click.BadParameter(
            f"{given!r} is not a valid format: {error}. The available fields are {FIELDS}."
        ) from error
    return given


@click.command("consume")
@click.argument("topic", shell_complete=topics)
@click.option(
    "--from-start",
    "--from-beginning",
    is_flag=True,
    help="Start at the earliest offset instead of waiting for new records.",
)
@click.option("--offset", type=Whole(min=0), help="Start at this offset in each partition.")
@click.option(
    "--timestamp", type=Whole(min=0), help="Start at the first record at or after this timestamp (Unix milliseconds)."
)
@click.option("-p", "--partition", type=int, help="Consume only this partition.")
@click.option(
    "-g",
    "--group",
    metavar="NAME",
    shell_complete=groups,
    help="Join this consumer group, resume from its committed offsets, and commit the printed records.",
)
@click.option("-n", "--count", type=Whole(min=1), help="Exit after printing this many records.")
@click.option(
    "-f",
    "--follow/--no-follow",
    default=None,
    help=(
        "Keep waiting for new records at the end of the topic.  [default: follow, unless --from-start, --offset or "
        "--timestamp is given]"
    ),
)
@click.option(
    "--where",
    type=Filter,
    metavar="TEXT",
    help=(
        "Print only records that match this filter, such as 'word', 'key:table-4', '.customer.name=Ada "
        ".amount>10' or '-cancelled'."
    ),
)
@click.option("--headers", "with_headers", is_flag=True, help="Print record headers.")
@click.option(
    "--format",
    "template",
    type=template_of,
    metavar="TEXT",
    help=f"Python format string for each record, with the fields {FIELDS}.",
)
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print one JSON object per record, in the format that `produce --json` reads.",
)
@click.option(
    "--raw", is_flag=True, help="Print only the raw value bytes, with no separator unless --delimiter is given."
)
@click.option(
    "--delimiter",
    type=escaped,
    metavar="TEXT",
    help="Separator printed after each record, such as '\\n' or '\\0'.  [default: newline; none with --raw]",
)
@click.option("--read-committed", is_flag=True, help="Skip records of open and aborted transactions.")
@client_command
async def command(
    cluster: ClusterClient,
    topic: str,
    from_start: bool,
    offset: int | None,
    timestamp: int | None,
    partition: int | None,
    group: str | None,
    count: int | None,
    follow: bool | None,
    where: Filter | None,
    with_headers: bool,
    template: str | None,
    as_json: bool,
    raw: bool,
    delimiter: bytes | None,
    read_committed: bool,
) -> None:
    """Print the records of TOPIC. By default, wait for new records.

    \b
    Examples:
      blumfeld consume orders --from-start
      blumfeld consume orders --group billing --count 10
    """
    if raw and (as_json or template is not None or with_headers):
        raise click.UsageError("--raw prints only values and cannot be combined with --json, --format or --headers.")
    if group is not None and (partition is not None or offset is not None or timestamp is not None or follow is False):
        raise click.UsageError(
            "--group resumes from the committed offsets and keeps waiting, so it cannot be combined with "
            "--partition, --offset, --timestamp or --no-follow."
        )
    if group is not None and where:
        raise click.UsageError(
            "--group cannot be combined with --where, because records that are filtered out would be committed too."
        )
    end = delimiter if delimiter is not None else b"" if raw else LINE_END

    def show(record: Consumed) -> None:
        if raw:
            click.echo((record.value or b"") + end, nl=False)
        else:
            click.echo(_render(record, with_headers, template, as_json), nl=end == LINE_END)
            if end != LINE_END:
                click.echo(end, nl=False)

    if group is not None:
        reset = EARLIEST if from_start else LATEST
        async with aclosing(_shared(cluster, topic, group, reset, count, read_committed=read_committed)) as shared:
            with _explaining_corruption(group):
                async for record in shared:
                    show(record)
        return
    consumer = Consumer(cluster, read_committed=read_committed)
    partitions = None if partition is None else [partition]
    from_past = from_start or offset is not None or timestamp is not None
    ends = await consumer.offsets(topic, partitions, LATEST)
    positions = dict(ends)
    if timestamp is not None:
        found = await consumer.offsets(topic, partitions, timestamp)
        positions = {p: found[p] if found[p] >= 0 else ends[p] for p in ends}
    elif from_past:
        positions = await consumer.offsets(topic, partitions, EARLIEST)
        if offset is not None:
            positions = {p: max(offset, start) for p, start in positions.items()}
    stops = from_past and not follow
    total = _distance(positions, ends)
    if sys.stdout.isatty() and sys.stderr.isatty():
        _say_what_to_expect(topic, from_past=from_past, nothing=stops and not total)
    left = count
    with _explaining_corruption(), Bar("consuming", total, "records", wanted=stops and not sys.stdout.isatty()) as bar:
        async for record in consumer.records(topic, positions, stop_at=ends if stops else None):
            bar.advance()
            if where and not where.matches(Content(record)):
                continue
            show(record)
            left = None if left is None else left - 1
            if left == 0:
                break


@contextmanager
def _explaining_corruption(group: str | None = None) -> Iterator[None]:
    """Extend a CorruptRecords error with the command that skips the corrupt batch."""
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


async def _shared(
    cluster: ClusterClient, topic: str, group: str, reset: int, count: int | None, *, read_committed: bool
) -> AsyncGenerator[Consumed, None]:
    """Consume `topic` as a member of `group` and yield `count` records, or indefinitely if `count` is None.

    Offsets are committed after the caller has processed each batch.
    """
    from blumfeld.client.consumer.group_consumer import MAX_RECORDS, GroupConsumer
    from blumfeld.client.errors import Rebalanced

    await cluster.topic(topic, leading=())
    if sys.stdout.isatty() and sys.stderr.isatty():
        click.echo(f"Waiting for records in group {group}. Press Ctrl-C to stop.", err=True)
    left, committed = count, dict[tuple[str, int], int]()
    async with GroupConsumer(cluster, group, [topic], reset=reset, read_committed=read_committed) as consumer:
        while left is None or left > 0:
            records = await consumer.poll(max_records=MAX_RECORDS if left is None else min(left, MAX_RECORDS))
            for record in records:
                yield record
            # Commit even without records, so that the group does not miss records produced later.
            if consumer.positions != committed:
                committed = consumer.positions
                with suppress(Rebalanced):  # the partition's new owner receives these records again
                    await consumer.commit()
            left = None if left is None else left - len(records)


def _distance(positions: Mapping[int, int], ends: Mapping[int, int]) -> int:
    return sum(max(ends[partition] - position, 0) for partition, position in positions.items())


def _say_what_to_expect(topic: str, *, from_past: bool, nothing: bool) -> None:
    if nothing:
        click.echo(f"No records found in {topic}. Use --follow to wait for new records.", err=True)
    elif not from_past:
        click.echo(
            "Waiting for new records. Use --from-start to print existing records. Press Ctrl-C to stop.", err=True
        )


def _render(record: Consumed, with_headers: bool, template: str | None, as_json: bool) -> str:
    if as_json:
        return json.dumps(to_fields(record), ensure_ascii=sys.stdout.encoding.lower() != "utf-8")
    if template is not None:
        return template.format(**to_fields(record))
    value = text(record.value) if record.value is not None else "(null)"
    line = f"{value}" if record.key is None else f"{text(record.key)}\t{value}"
    if with_headers:
        headers = " ".join(f"{name}={text(content)}" for name, content in record.headers)
        line = f"{headers or NOTHING}\t{line}"
    return line
