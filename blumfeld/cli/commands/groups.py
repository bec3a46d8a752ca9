"""`blumfeld groups`: list groups, show the lag of a group, or reset its offsets."""

from __future__ import annotations

import sys
from collections import deque
from difflib import get_close_matches
from typing import Any

import click

from blumfeld.cli.commands.completion import complete_groups as groups_like
from blumfeld.cli.group_changes import change_group, change_options, check_options, given_options
from blumfeld.cli.session import EMPTY_CELL, client_command, json_option, show
from blumfeld.client.admin.dead_letters import dead_letters, queue_topic, visible_queue_topic
from blumfeld.client.admin.share_groups import positions
from blumfeld.client.admin.streams_groups import NO_TASK, tasks
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.groups import CLASSIC, SHARE, STREAMS, Groups
from blumfeld.config.group_options import DEAD_LETTER_TOPIC

MAX_DEAD_LETTERS = 10_000

_HEADINGS = {
    "protocol": "protocol type",
    "kind": "group type",
    "committed": "committed offset",
    "end": "end offset",
    "start": "start offset",
    "delivering": "acquired",
}


@click.command("groups")
@click.argument("group", required=False, shell_complete=groups_like)
@click.option(
    "--dead-letters",
    "lists_dead_letters",
    is_flag=True,
    help="List the source and cause of each record in a share group's dead letter queue.",
)
@change_options
@json_option
@client_command
async def command(
    cluster: ClusterClient, group: str | None, lists_dead_letters: bool, as_json: bool, **changes: Any
) -> None:
    """List groups, or show the offsets and lag of GROUP.

    With --reset, reset the offsets of an inactive group. The reset is a dry run unless --execute is given.

    \b
    Examples:
      blumfeld groups
      blumfeld groups billing
      blumfeld groups billing --reset --to-earliest --execute
      blumfeld groups workers --dead-letters
    """
    if lists_dead_letters:
        if group is None or given_options(changes):
            raise click.UsageError("--dead-letters needs a GROUP and cannot be combined with options that change it.")
        await _show_dead_letters(cluster, group, as_json=as_json)
        return
    if names := given_options(changes):
        if group is None:
            raise click.UsageError("Missing GROUP: specify the group to change.")
        check_options(changes)
    groups = Groups(cluster)
    if group is None:
        rows = sorted((g.group_id, g.state, g.protocol, g.kind, g.members, g.lag) for g in await groups.summaries())
        columns = ("group", "state", "protocol", "kind", "members", "lag")
        show(rows, columns, as_json=as_json, headings=_HEADINGS, empty_message="No groups found.")
        return
    listed = {g.group_id: g for g in await groups.listed()}
    if names and (group in listed or (changes["topics"] and not changes["delete"])):
        kind = (listed[group].group_type or CLASSIC) if group in listed else ""
        await change_group(cluster, group, kind, changes, as_json=as_json)
        return
    if group not in listed:
        close_matches = get_close_matches(group, listed, n=3)
        hint = (
            f"Did you mean {' or '.join(close_matches)}?"
            if close_matches
            else "Use `blumfeld groups` to list the groups."
        )
        raise click.ClickException(f"Group {group} does not exist.\n{hint}")
    if sys.stdout.isatty() and not as_json:
        queue = await visible_queue_topic(cluster, group) if listed[group].group_type == SHARE else ""
        click.echo(f"{group}  {listed[group].group_state}{queue and f'  dead letter queue: {queue!r}'}\n")
    if listed[group].group_type == SHARE:
        show(
            [
                tuple(EMPTY_CELL if part == -1 else part for part in position)
                for position in await positions(cluster, group)
            ],
            ("topic", "partition", "start", "lag", "delivering"),
            headings=_HEADINGS,
            as_json=as_json,
            empty_message="The share group has not consumed any partition yet.",
        )
        return
    if listed[group].group_type == STREAMS:
        task_by_partition = await tasks(cluster, group)
        show(
            [
                (
                    *(part or EMPTY_CELL for part in task_by_partition.get((lag.topic, lag.partition), NO_TASK)[:2]),
                    task_by_partition.get((lag.topic, lag.partition), NO_TASK).standbys,
                    lag.topic,
                    lag.partition,
                    lag.committed if lag.committed >= 0 else EMPTY_CELL,
                    lag.end,
                    EMPTY_CELL if lag.lag is None else lag.lag,
                )
                for lag in await groups.lags(group, task_by_partition)
            ],
            ("task", "thread", "standbys", "topic", "partition", "committed", "end", "lag"),
            headings=_HEADINGS,
            as_json=as_json,
            empty_message="The streams group has no tasks or committed offsets yet.",
        )
        return
    show(
        [
            (lag.topic, lag.partition, lag.committed if lag.committed >= 0 else EMPTY_CELL, lag.end, lag.lag)
            for lag in await groups.lags(group)
        ],
        ("topic", "partition", "committed", "end", "lag"),
        headings=_HEADINGS,
        as_json=as_json,
        empty_message="The group has no committed offsets.",
    )


async def _show_dead_letters(cluster: ClusterClient, group: str, *, as_json: bool) -> None:
    queue = await queue_topic(cluster, group)
    if not queue:
        raise click.ClickException(
            f"Group {group} has no dead letter queue.\nSet the group config {DEAD_LETTER_TOPIC} to give it one."
        )
    rows: deque[tuple[str | int, ...]] = deque(maxlen=MAX_DEAD_LETTERS)
    total = 0
    async for partition, offset, origin in dead_letters(cluster, queue, group):
        source = origin.topic, origin.partition, origin.offset
        rows.append((*source, origin.delivery_count, origin.short_cause, queue, partition, offset))
        total += 1
    columns = ("topic", "partition", "offset", "deliveries", "cause", "queue", "queue_partition", "queue_offset")
    headings = {name: name.replace("_", " ") for name in columns}
    show(rows, columns, as_json=as_json, headings=headings, empty_message=f"{queue} has no records of this group.")
    if total > len(rows):
        hint = f"To see all, use `blumfeld consume {queue} --from-start --headers`."
        click.echo(f"Only the last {len(rows):,} of {total:,} records are listed. {hint}", err=True)
