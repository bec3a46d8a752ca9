"""`blumfeld consume`: print the records of a topic to standard output."""

from __future__ import annotations

import shlex
import sys
from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import aclosing, contextmanager, suppress
from typing import Any

import click

from blumfeld.cli.broker_options import Integer
from blumfeld.cli.commands.completion import complete_groups, complete_topics
from blumfeld.cli.progress import ProgressBar
from blumfeld.cli.registry_options import RegistryOptions, registry_options
from blumfeld.cli.session import EMPTY_CELL, client_command, parse_escapes
from blumfeld.client import exact_json
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.client.errors import CorruptRecords
from blumfeld.client.record_json import text, to_fields

FIELDS = "{topic} {partition} {offset} {timestamp} {key} {value} {headers}"
LINE_END = b"\n"


def parse_template(given: str) -> str:
    """Validate a `--format` template, which is a Python format string over the fields of a record."""
    try:
        given.format(**to_fields(Consumed("topic", 0, 0, 0, b"key", b"value", ())))
    except (LookupError, AttributeError, ValueError, TypeError) as error:
        raise click.BadParameter(
            f"{given!r} is not a valid format: {error}. The available fields are {FIELDS}."
        ) from error
    return given


@click.command("consume")
@click.argument("topic", shell_complete=complete_topics)
@click.option(
    "--from-start",
    "--from-beginning",
    is_flag=True,
    help="Start at the earliest offset instead of waiting for new records.",
)
@click.option("--offset", type=Integer(min=0), help="Start at this offset in each partition.")
@click.option(
    "--timestamp", type=Integer(min=0), help="Start at the first record at or after this timestamp (Unix milliseconds)."
)
@click.option("-p", "--partition", type=int, help="Consume only this partition.")
@click.option(
    "-g",
    "--group",
    metavar="NAME",
    shell_complete=complete_groups,
    help=(
        "Join this consumer group, resume from its committed offsets, and commit the offsets of the printed records."
    ),
)
@click.option("-n", "--count", type=Integer(min=1), help="Exit after printing this many records.")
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
        ".amount > 10', 'tea OR coffee' or '-cancelled'."
    ),
)
@click.option("--headers", "with_headers", is_flag=True, help="Print record headers.")
@click.option(
    "--format",
    "template",
    type=parse_template,
    metavar="TEXT",
    help=f"Python format string for each record, with the fields {FIELDS}.",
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
    registry: RegistryOptions | None,
) -> None:
    """Print the records of TOPIC. By default, wait for new records.

    With --registry, keys and values that have a schema are printed and filtered as JSON.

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

    decoder = None
    is_for_programs = raw or as_json or template is not None
    if registry is not None and ((where or not raw) if registry.is_selected else not is_for_programs):
        from blumfeld.cli.record_decoding import RecordDecoder

        decoder = RecordDecoder(registry)

    async def show(record: Consumed) -> bool:
        """Print the record if it matches the filter, and return whether it was printed."""
        decoded, fields = (record, {}) if decoder is None else await decoder.decode(record)
        if where and not where.matches(Content(decoded, fields)):
            return False
        if raw:
            click.echo((record.value or b"") + end, nl=False)
        else:
            line = _render_json(to_fields(record) | fields) if as_json else _render(decoded, with_headers, template)
            click.echo(line, nl=end == LINE_END)
            if end != LINE_END:
                click.echo(end, nl=False)
        return True

    if group is not None:
        reset = EARLIEST if from_start else LATEST
        async with aclosing(
            _consume_in_group(cluster, topic, group, reset, count, read_committed=read_committed)
        ) as group_records:
            with _explain_corruption(group):
                async for record in group_records:
                    await show(record)
        return
    consumer = Consumer(cluster, read_committed=read_committed)
    partitions = None if partition is None else [partition]
    reads_existing = from_start or offset is not None or timestamp is not None
    ends = await consumer.offsets(topic, partitions, LATEST)
    positions = dict(ends)
    if timestamp is not None:
        found = await consumer.offsets(topic, partitions, timestamp)
        positions = {p: found[p] if found[p] >= 0 else ends[p] for p in ends}
    elif reads_existing:
        positions = await consumer.offsets(topic, partitions, EARLIEST)
        if offset is not None:
            positions = {p: max(offset, start) for p, start in positions.items()}
    stops_at_end = reads_existing and not follow
    total = _count_remaining(positions, ends)
    if sys.stdout.isatty() and sys.stderr.isatty():
        _print_start_hint(topic, reads_existing=reads_existing, is_empty=stops_at_end and not total)
    remaining = count
    with (
        _explain_corruption(),
        ProgressBar("consuming", total, "records", enabled=stops_at_end and not sys.stdout.isatty()) as bar,
    ):
        async for record in consumer.records(topic, positions, stop_at=ends if stops_at_end else None):
            bar.advance()
            if not await show(record):
                continue
            remaining = None if remaining is None else remaining - 1
            if remaining == 0:
                break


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
    cluster: ClusterClient, topic: str, group: str, reset: int, count: int | None, *, read_committed: bool
) -> AsyncGenerator[Consumed, None]:
    """Consume `topic` as a member of `group` and yield its records.

    Stop after `count` records, or continue indefinitely if `count` is None. Offsets are committed after the caller has
    processed each batch.
    """
    from blumfeld.client.consumer.group_consumer import MAX_RECORDS, GroupConsumer
    from blumfeld.client.errors import Rebalanced

    await cluster.topic(topic, leading=())
    if sys.stdout.isatty() and sys.stderr.isatty():
        click.echo(f"Waiting for records in group {group}. Press Ctrl-C to stop.", err=True)
    remaining, committed = count, dict[tuple[str, int], int]()
    async with GroupConsumer(cluster, group, [topic], reset=reset, read_committed=read_committed) as consumer:
        while remaining is None or remaining > 0:
            records = await consumer.poll(max_records=MAX_RECORDS if remaining is None else min(remaining, MAX_RECORDS))
            for record in records:
                yield record
            # Commit even without records, so that the group does not miss records produced later.
            if consumer.positions != committed:
                committed = consumer.positions
                with suppress(Rebalanced):  # the partition's new owner receives these records again
                    await consumer.commit()
            remaining = None if remaining is None else remaining - len(records)


def _count_remaining(positions: Mapping[int, int], ends: Mapping[int, int]) -> int:
    return sum(max(ends[partition] - position, 0) for partition, position in positions.items())


def _print_start_hint(topic: str, *, reads_existing: bool, is_empty: bool) -> None:
    if is_empty:
        click.echo(f"No records found in {topic}. Use --follow to wait for new records.", err=True)
    elif not reads_existing:
        click.echo(
            "Waiting for new records. Use --from-start to print existing records. Press Ctrl-C to stop.", err=True
        )


def _render_json(fields: Mapping[str, Any]) -> str:
    line = exact_json.dumps(fields, ensure_ascii=sys.stdout.encoding.lower() != "utf-8")
    return line.encode(errors="backslashreplace").decode()  # a decoded JSON value can contain a lone surrogate


def _render(record: Consumed, with_headers: bool, template: str | None) -> str:
    if template is not None:
        return template.format(**to_fields(record))
    value = text(record.value) if record.value is not None else "(null)"
    line = f"{value}" if record.key is None else f"{text(record.key)}\t{value}"
    if with_headers:
        headers = " ".join(f"{name}={text(content)}" for name, content in record.headers)
        line = f"{headers or EMPTY_CELL}\t{line}"
    return line
