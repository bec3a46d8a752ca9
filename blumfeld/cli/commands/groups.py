"""`blumfeld groups`: list groups, show the lag of a group, or reset its offsets."""

from __future__ import annotations

import sys
from difflib import get_close_matches
from typing import Any

import click

from blumfeld.cli.commands.completion import complete_groups as groups_like
from blumfeld.cli.group_changes import change_group, change_options, check_options, given_options
from blumfeld.cli.session import EMPTY_CELL, client_command, json_option, show
from blumfeld.client.admin.share_groups import positions
from blumfeld.client.admin.streams_groups import NO_TASK, tasks
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.groups import CLASSIC, SHARE, STREAMS, Groups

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
@change_options
@json_option
@client_command
async def command(cluster: ClusterClient, group: str | None, as_json: bool, **changes: Any) -> None:
    """List groups, or show the offsets and lag of GROUP.

    With --reset, reset the offsets of an inactive group. The reset is a dry run unless --execute is given.

    \b
    Examples:
      blumfeld groups
      blumfeld groups billing
      blumfeld groups billing --reset --to-earliest --execute
    """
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
        click.echo(f"{group}  {listed[group].group_state}\n")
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
