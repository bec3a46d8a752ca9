"""`blumfeld topics`: list, create, alter, purge and delete topics."""

from __future__ import annotations

import json
import sys
from collections.abc import Awaitable, Callable, Sequence

import click

from blumfeld.cli.admin.config_changes import (
    apply_changes,
    change_options,
    parse_changes,
    parse_config,
    print_changes,
    warn_of_unknown_names,
)
from blumfeld.cli.admin.topic_deletion import confirm_deletion
from blumfeld.cli.admin.topic_usage import TopicUsage
from blumfeld.cli.commands.completion import complete_topics as topics_like
from blumfeld.cli.common.gap_output import print_gaps
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.option_values import parse_timestamp
from blumfeld.cli.common.output import json_option, show
from blumfeld.cli.common.session import bootstrap_option, client_command, command_config_option, explain_client_error
from blumfeld.cli.servers.broker_options import Integer
from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed, naming_changes
from blumfeld.env.printable import warn
from blumfeld.env.times import iso_utc

internal_option = click.option("--internal", is_flag=True, help="Include internal topics.")


@click.group(
    "topics",
    cls=ForwardingGroup,
    unknown_command_hint="use `blumfeld describe TOPIC` to show one topic",
    invoke_without_command=True,
)
@json_option
@internal_option
@bootstrap_option
@command_config_option
@click.pass_context
def command(context: click.Context, as_json: bool, internal: bool, bootstrap: str, command_config: str | None) -> None:
    """List, create, alter, purge and delete topics. Without a subcommand, list the topics.

    Options can be given before or after the subcommand. If an option is given in both places, the later value is used.

    \b
    Examples:
      blumfeld topics
      blumfeld topics create orders --partitions 3
    """
    if context.invoked_subcommand is None:
        context.invoke(
            list_topics, as_json=as_json, internal=internal, bootstrap=bootstrap, command_config=command_config
        )


@command.command("list")
@json_option
@internal_option
@client_command
async def list_topics(cluster: ClusterClient, as_json: bool, internal: bool) -> None:
    """List topics with their partition count and replication factor.

    A terminal also shows the number of records and the size of one replica. The number includes transaction markers
    and records that compaction removed.

    \b
    Example:
      blumfeld topics list --internal
    """
    metadata = await cluster.retry(cluster.metadata, only_timeouts=True)
    topics = [topic for topic in metadata.topics if internal or not topic.is_internal]
    gaps = Gaps(cluster)
    usage = await TopicUsage().read(gaps, topics) if sys.stdout.isatty() and not as_json else None
    show(
        [
            (
                topic.name,
                len(topic.partitions),
                max((len(p.replica_nodes) for p in topic.partitions), default=0),
                *(usage.cells(topic.name or "", range(len(topic.partitions))) if usage else ()),
            )
            for topic in sorted(topics, key=lambda topic: topic.name or "")
        ],
        ("topic", "partitions", "replicas", *(("records", "size") if usage else ())),
        as_json=as_json,
        headings={"replicas": "replication factor"},
        empty_message="No topics found. Create one with `blumfeld topics create NAME`, or by producing to it.",
    )
    await print_gaps(gaps)


@command.command("create")
@click.argument("name", nargs=-1, required=True, metavar="NAME…")
@click.option("-p", "--partitions", default=-1, help="Number of partitions.  [default: the cluster's num.partitions]")
@click.option(
    "-r",
    "--replication-factor",
    default=-1,
    help="Number of replicas of each partition.  [default: the cluster's default.replication.factor]",
)
@click.option(
    "-c",
    "--config",
    "configs",
    multiple=True,
    type=parse_config,
    metavar="NAME=VALUE",
    help="Set a topic config; repeatable. Times and sizes can have a unit, such as 7d or 1GiB.",
)
@json_option
@client_command
async def create(
    cluster: ClusterClient,
    name: tuple[str, ...],
    partitions: int,
    replication_factor: int,
    configs: tuple[tuple[str, str], ...],
    as_json: bool,
) -> None:
    """Create topics and wait until their partition leaders are ready. If one fails, the others are still created.

    \b
    Example:
      blumfeld topics create orders --partitions 3 --config retention.ms=7d
    """
    if len(name) > 1 and name[-1].isdecimal():
        raise click.UsageError(f"Use --partitions {name[-1]}, or create a topic with a number as its name separately.")
    from blumfeld.client.admin.min_isr import min_isr_warning
    from blumfeld.config.min_isr import command_options

    options = command_options(cluster.bootstrap_servers, click.get_current_context().params["command_config"])
    rows = []

    async def create_one(topic: str) -> str:
        await cluster.create_topic(topic, partitions, replication_factor, dict(configs))
        if warning := await min_isr_warning(cluster, topic, options):
            warn(str(warning))
        if as_json:
            created = (await cluster.topic(topic)).partitions
            rows.append((topic, len(created), len(created[0].replica_nodes)))
        return f"Created topic {topic}"

    try:
        await _for_each(cluster, name, create_one, as_json=as_json, lists_names=False)
    finally:
        if rows:
            show(rows, ("topic", "partitions", "replicas"), as_json=True)


@command.command("alter")
@click.argument("name", shell_complete=topics_like)
@click.option(
    "-p", "--partitions", type=Integer(min=1, max=2**31 - 1), help="Add partitions until the topic has this many."
)
@change_options
@click.option("-r", "--replication-factor", type=int, hidden=True)
@json_option
@client_command
async def alter(
    cluster: ClusterClient,
    name: str,
    partitions: int | None,
    configs: tuple[tuple[str, str], ...],
    deleted: tuple[str, ...],
    replication_factor: int | None,
    as_json: bool,
) -> None:
    """Change the configs of a topic, or add partitions.

    Adding partitions changes which partition a key is written to. To change the replication factor, run `blumfeld
    reassign`.

    \b
    Example:
      blumfeld topics alter orders --partitions 6 --config segment.bytes=1GiB
    """
    if replication_factor is not None:
        command = f"blumfeld reassign --topic {name} --replication-factor {replication_factor} --execute"
        raise click.UsageError(
            "This command cannot change the replication factor, because that requires a partition reassignment. Use "
            f"`{command}`"
        )
    changes = parse_changes(configs, deleted)
    if not changes and partitions is None:
        raise click.UsageError("Nothing to change: give --config, --delete-config or --partitions")
    count = len((await cluster.topic(name, leading=())).partitions)
    if partitions is not None and partitions < count:
        raise click.ClickException(f"Topic {name} has {count} partitions, and partitions cannot be removed.")
    values = {}
    if changes:
        values = await apply_changes(cluster, ConfigResourceType.TOPIC, name, changes)
        warn_of_unknown_names(
            deleted,
            [setting.name for setting in await Configs(cluster).describe(ConfigResourceType.TOPIC, name)],
            ConfigResourceType.TOPIC,
        )
        if not as_json:
            print_changes(name, changes, values)
    if partitions is not None and partitions > count:
        with naming_changes("changed") as done:
            done += changes
            await cluster.add_partitions(name, partitions)
    elif partitions is not None:
        click.echo(f"Nothing to add: {name} already has {count} partitions.", err=True)
    if as_json:
        click.echo(json.dumps({"topic": name, "partitions": partitions or count, "configs": values}, indent=2))
    elif partitions is not None:
        click.echo(f"{name}: {partitions} partitions")


@command.command("delete")
@click.argument("name", nargs=-1, required=True, metavar="NAME…", shell_complete=topics_like)
@click.option("-y", "--yes", is_flag=True, help="Do not ask before deleting an internal topic or _schemas.")
@json_option
@client_command
async def delete(cluster: ClusterClient, name: tuple[str, ...], yes: bool, as_json: bool) -> None:
    """Delete topics and their records. If one deletion fails, the other topics are still deleted.

    Deleting an internal topic or _schemas prints a warning, and asks for confirmation on a terminal.

    \b
    Example:
      blumfeld topics delete orders
    """

    async def delete_one(topic: str) -> str:
        await cluster.delete_topic(topic)
        return f"Deleted topic {topic}"

    if not confirm_deletion(name, may_ask=not yes):
        raise click.ClickException("No topic was deleted.")
    await _for_each(cluster, name, delete_one, as_json=as_json)


@command.command("purge")
@click.argument("name", nargs=-1, required=True, metavar="NAME…", shell_complete=topics_like)
@click.option("-p", "--partition", type=int, multiple=True, help="Purge only this partition; repeatable.")
@click.option(
    "--before-offset", type=Integer(min=0), metavar="OFFSET", help="Keep this offset and later ones in each partition."
)
@click.option(
    "--before",
    type=parse_timestamp,
    metavar="TIME",
    help=(
        "Keep each partition from its first record at or after TIME: a date such as 2026-01-31T18:00 (UTC), an age "
        "such as 7d, or Unix milliseconds."
    ),
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask before purging an internal topic or _schemas.")
@json_option
@client_command
async def purge(
    cluster: ClusterClient,
    name: tuple[str, ...],
    partition: tuple[int, ...],
    before_offset: int | None,
    before: int | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Delete all records of topics, or those before an offset or a time.

    The topics, their configs and the offsets of their groups are kept.

    A compacted topic can be purged only if its cleanup.policy also includes delete. Purging an internal topic or
    _schemas prints a warning, and asks for confirmation on a terminal.

    \b
    Examples:
      blumfeld topics purge orders
      blumfeld topics purge orders --before 7d
      blumfeld topics purge orders --partition 0 --before-offset 120
    """
    from blumfeld.client.admin.purge import purge_topic
    from blumfeld.client.consumer.consumer import EARLIEST, Consumer

    async def purge_one(topic: str) -> str:
        partitions = sorted(set(partition)) or None
        starts = await Consumer(cluster).offsets(topic, partitions, EARLIEST)
        ends = await purge_topic(cluster, topic, partitions, before_offset=before_offset, before_ms=before)
        if all(end <= starts.get(index, 0) for index, end in ends.items()):
            return f"Nothing to purge: {topic} has no records in the selected range"
        if (partitions, before_offset, before) == (None, None, None):
            return f"Deleted all records of {topic}"
        return "\n".join(f"Purged {topic}-{index} before offset {ends[index]}" for index in sorted(ends))

    if before_offset is not None and before is not None:
        raise click.UsageError("--before cannot be combined with --before-offset.")
    if before is not None and before > cluster.env.clock.time_ms():
        warn(f"--before {iso_utc(before)} is in the future, so it covers the newest records.")
    if not confirm_deletion(name, may_ask=not yes, verb="Purge"):
        raise click.ClickException("No records were deleted.")
    await _for_each(cluster, name, purge_one, as_json=as_json)


async def _for_each(
    cluster: ClusterClient,
    topics: Sequence[str],
    action: Callable[[str], Awaitable[str]],
    *,
    as_json: bool,
    lists_names: bool = True,
) -> None:
    """Apply `action` to each topic and print its result. If any topic fails, exit with code 1 after the others."""
    succeeded = []
    failed = False
    for topic in dict.fromkeys(topics):
        try:
            result = await action(topic)
        except (RequestFailed, ValueError) as error:
            failed = True
            message = error if isinstance(error, ValueError) else await explain_client_error(cluster, error)
            click.echo(f"Error: {message}", err=True)
            continue
        succeeded.append(topic)
        if not as_json:
            click.echo(result)
    if as_json and lists_names:
        show([(topic,) for topic in succeeded], ("topic",), as_json=True)
    if failed:
        raise click.exceptions.Exit(1)
