"""The tables of `blumfeld groups`: all groups, and the offsets and members of one group.

Invariant: without `--verbose`, redirected output and JSON have no additional rows, and tab-separated output has no
additional columns, because scripts add up the lag column.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping
from itertools import groupby
from typing import TYPE_CHECKING, Any

import click

from blumfeld.cli.session import EMPTY_CELL, show
from blumfeld.client.admin import group_members
from blumfeld.client.admin.backlog import Backlog, Backlogs
from blumfeld.client.admin.dead_letters import visible_queue_topic
from blumfeld.client.admin.group_members import Member, Partition
from blumfeld.client.admin.share_groups import positions
from blumfeld.client.admin.streams_groups import NO_TASK, tasks
from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import SHARE, STREAMS, Groups
from blumfeld.env.printable import printable
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.list_groups import ListGroupsResponse

UNKNOWN = "unknown"
_HEADINGS = {
    "protocol": "protocol type",
    "kind": "group type",
    "committed": "committed offset",
    "end": "end offset",
    "start": "start offset",
    "delivering": "acquired",
    "backlog": "never committed",
    "client": "client ID",
    "instance": "instance ID",
}


def _is_for_people(as_json: bool) -> bool:
    return sys.stdout.isatty() and not as_json


async def show_groups(cluster: ClusterClient, *, as_json: bool, verbose: bool) -> None:
    """Print one row for each group."""
    groups = Groups(cluster)
    summaries = sorted(await groups.summaries(), key=lambda group: group.group_id)
    rows: list[list[Any]] = [[g.group_id, g.state, g.protocol, g.kind, g.members, g.lag] for g in summaries]
    columns = ["group", "state", "protocol", "kind", "members", "lag"]
    if verbose or _is_for_people(as_json):
        backlogs, committed = Backlogs(cluster), await groups.all_committed()
        totals = []
        for group in summaries:
            members = await _members(cluster, group.group_id) if group.members and group.kind != SHARE else ()
            totals.append(_total(await backlogs.of(_assigned(members), committed.get(group.group_id, ()))))
        if verbose or any(totals):
            rows, columns = [[*row, total] for row, total in zip(rows, totals, strict=True)], [*columns, "backlog"]
    show(rows, columns, as_json=as_json, headings=_HEADINGS, empty_message="No groups found.")


async def show_group(cluster: ClusterClient, group: ListGroupsResponse.Group, *, as_json: bool, verbose: bool) -> None:
    """Print the offsets and lag of a group and, on a terminal, its state and members."""
    name, is_for_people = group.group_id, _is_for_people(as_json)
    members = await _members(cluster, name)
    if is_for_people:
        queue = await visible_queue_topic(cluster, name) if group.group_type == SHARE else ""
        click.echo(f"{name}  {group.group_state}{queue and f'  dead letter queue: {queue!r}'}\n")
    if group.group_type == SHARE:
        show(
            [[EMPTY_CELL if part == -1 else part for part in position] for position in await positions(cluster, name)],
            ("topic", "partition", "start", "lag", "delivering"),
            headings=_HEADINGS,
            as_json=as_json,
            empty_message="The share group has not consumed any partition yet.",
        )
    else:
        await _show_offsets(cluster, group, members, as_json=as_json, verbose=verbose)
    if is_for_people and members:
        click.echo()
        _show_members(members, as_json=False)


async def _show_offsets(
    cluster: ClusterClient,
    group: ListGroupsResponse.Group,
    members: Collection[Member],
    *,
    as_json: bool,
    verbose: bool,
) -> None:
    is_streams = group.group_type == STREAMS
    task_by_partition = await tasks(cluster, group.group_id) if is_streams else {}
    lags = await Groups(cluster).lags(group.group_id, task_by_partition)
    rows: dict[Partition, list[Any]] = {
        (lag.topic, lag.partition): [
            lag.committed if lag.committed >= 0 else EMPTY_CELL,
            lag.end,
            EMPTY_CELL if lag.lag is None else lag.lag,
        ]
        for lag in lags
    }
    committed = {(lag.topic, lag.partition) for lag in lags if lag.committed >= 0}
    lookup = Backlogs(cluster)
    backlogs = await lookup.of({*_assigned(members), *task_by_partition}, committed)
    columns = ["topic", "partition", "committed", "end", "lag"]
    if verbose or (backlogs and _is_for_people(as_json)):
        rows = {partition: [*row, EMPTY_CELL] for partition, row in rows.items()}
        for partition, backlog in backlogs.items():
            end, size = (UNKNOWN if number is None else number for number in backlog)
            rows[partition] = [EMPTY_CELL, end, EMPTY_CELL, size]
        columns.append("backlog")
    elif total := _total(backlogs):
        click.echo(
            f"Warning: the lag omits {len(backlogs)} partition(s) without a committed offset (backlog: {total}). "
            "Add --verbose to list them.",
            err=True,
        )

    def task_cells(partition: Partition) -> list[Any]:
        task = task_by_partition.get(partition, NO_TASK)
        return [*(part or EMPTY_CELL for part in task[:2]), task.standbys] if is_streams else []

    show(
        [[*task_cells(partition), *partition, *rows[partition]] for partition in sorted(rows)],
        ["task", "thread", "standbys", *columns] if is_streams else columns,
        headings=_HEADINGS,
        as_json=as_json,
        empty_message="The group has no committed offsets or assigned partitions.",
    )
    for lag in lags if _is_for_people(as_json) else ():
        if 0 <= lag.committed < (start := lookup.start_of(lag.topic, lag.partition) or 0):
            click.echo(
                f"{lag.topic}-{lag.partition}: the committed offset is below the log start offset {start}, so the lag "
                f"includes {start - lag.committed} deleted offset(s)."
            )


async def show_members(cluster: ClusterClient, group: str, *, as_json: bool) -> None:
    """Print the members of a group of any type, with their partitions."""
    _show_members((await group_members.group(cluster, group)).members, as_json=as_json)


def _show_members(members: Collection[Member], *, as_json: bool) -> None:
    rows = []
    for member in sorted(members, key=lambda member: member.id):
        by_topic = {topic: [index for _, index in has] for topic, has in groupby(member.has, key=lambda at: at[0])}
        text = " ".join(f"{topic}:{','.join(map(str, indexes))}" for topic, indexes in by_topic.items())
        cells = [member.id, member.instance_id, member.client_id, member.host]
        rows.append([*cells, by_topic] if as_json else [printable(cell or EMPTY_CELL) for cell in (*cells, text)])
    columns = ("member", "instance", "client", "host", "partitions")
    show(rows, columns, as_json=as_json, headings=_HEADINGS, empty_message="The group has no members.")


async def _members(cluster: ClusterClient, group: str) -> tuple[Member, ...]:
    """Return a group's members, or none if it was deleted after it was listed, or if access is denied."""
    try:
        return (await group_members.group(cluster, group)).members
    except RequestFailed as error:
        if error.code in (ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.TOPIC_AUTHORIZATION_FAILED):
            click.echo(f"Warning: the members of {printable(group)} are unknown ({error.code.name}).", err=True)
        elif error.code != ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        return ()


def _assigned(members: Collection[Member]) -> set[Partition]:
    return {partition for member in members for partition in member.has}


def _total(backlogs: Mapping[Partition, Backlog]) -> int | str:
    sizes = [backlog.size for backlog in backlogs.values()]
    return UNKNOWN if None in sizes else sum(size or 0 for size in sizes)
