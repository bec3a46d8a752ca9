"""The page of one group: its offsets and lag per partition, its members' assignments, and its lag history."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from starlette.responses import Response

from blumfeld.client.admin.backlog import Backlog, Backlogs, next_record
from blumfeld.client.admin.dead_letters import visible_queue_topic
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_members import Group, Member, Partition, group, remove_member
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.admin.lag import PartitionLag, reported_lags
from blumfeld.client.admin.skipped_records import BLOCKING_STATES
from blumfeld.client.groups import CLASSIC, SHARE
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.forms import Form
from blumfeld.console.group_diagnosis import diagnose_group, record_url
from blumfeld.console.history import curve
from blumfeld.console.page import Page
from blumfeld.console.pages.groups import group_url, lag_column
from blumfeld.console.progress import UNKNOWN_LAG, progress_status
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit
from blumfeld.env.printable import counted

page = Page("Lag", "/groups/group?id={id}", menu="group", order=10)

MAX_TOPICS: Final = 10
"""The maximum number of topics listed in a member's assignment."""


class PartitionRow(NamedTuple):
    """A group's offsets in one partition, and the member that the partition is assigned to."""

    offsets: PartitionLag
    assignee: Member | None
    backlog: Backlog | None = None
    """The offsets of the partition if the group has not committed in it."""
    is_gap: bool = False
    """Whether the partition's leader did not report its end offset."""

    @property
    def unread(self) -> int | None:
        """The offset at which the unread records start, or None if there are none."""
        if self.backlog and self.backlog.end and self.backlog.size:
            return self.backlog.end - self.backlog.size
        return self.offsets.next if self.offsets.lag and not self.offsets.has_only_markers else None


class GroupDetails(NamedTuple):
    """A group's description and its offsets in each partition."""

    group: Group
    partitions: list[PartitionRow]


def requested_group(visit: Visit) -> str:
    """Return the group ID from the query string. Raises ValueError if it is missing."""
    name = visit.query.get("id", "")
    if not name:
        raise ValueError("the URL does not specify a group: add the group ID as the id query parameter")
    return name


async def load_group(visit: Visit, name: str) -> GroupDetails:
    """Load a group's members, offsets and lag. Raises `RequestFailed` if the group does not exist."""

    async def load(gaps: Gaps) -> GroupDetails:
        found = await gaps.retry(lambda: group(gaps.cluster, name))
        assignees = {row: member for member in found.members for row in member.assignment}
        lags, unknown = await reported_lags(gaps, name, found.kind)
        if not lags and not assignees and not gaps.has_failed:
            await GroupReport(gaps).note_without_offsets([name], needs_proof=False)
        offsets = {(at.topic, at.partition): at for at in lags}
        backlogs = {} if found.kind == SHARE else await Backlogs(gaps.cluster).of(assignees, offsets)
        await GroupReport(gaps).hidden_topics({name: {topic for topic, _ in backlogs}})
        for key, backlog in backlogs.items():
            offsets[key] = PartitionLag(*key, None, backlog.end, None, None, None, None)
        rows = [
            PartitionRow(offsets[key], assignees.get(key), backlogs.get(key), key in unknown) for key in sorted(offsets)
        ]
        return GroupDetails(found, rows)

    return await visit.report(("group", name), load)


def ranges(topic_partitions: Iterable[Partition]) -> str:
    """Format partitions as ranges per topic, such as `audit 0; orders 0–3, 5`."""
    topics: dict[str, list[int]] = {}
    for topic, partition in sorted(topic_partitions):
        topics.setdefault(topic, []).append(partition)
    words = []
    for topic, partitions in list(topics.items())[:MAX_TOPICS]:
        runs: list[list[int]] = []
        for partition in partitions:
            if runs and runs[-1][-1] == partition - 1:
                runs[-1][1:] = [partition]
            else:
                runs.append([partition])
        words.append(f"{topic} {', '.join('–'.join(map(str, run)) for run in runs)}")
    more = len(topics) - MAX_TOPICS
    return "; ".join(words) + (f" and {counted(more, 'more topic')}" if more > 0 else "")


def _reset_url(name: str, topic: str, partition: int, offset: int) -> str:
    return url("groups", "reset", id=name, to="offset", value=offset, places=f"{topic}:{partition}")


def _partition_table(visit: Visit, details: GroupDetails) -> Table[PartitionRow]:
    name, is_shared, now_ms = details.group.id, details.group.kind == SHARE, visit.cluster.env.clock.time_ms()

    def record(row: PartitionRow) -> str:
        return "" if row.unread is None else record_url(name, row.offsets, row.unread)

    def can_skip(row: PartitionRow) -> bool:
        has_other_cause = row.offsets.is_blocked_by_transaction or details.group.state in BLOCKING_STATES
        return row.unread is not None and not is_shared and not has_other_cause

    def action(row: PartitionRow) -> str:
        if can_skip(row):
            return f"{record(row)}&skip=1"
        return _reset_url(name, row.offsets.topic, row.offsets.partition, row.offsets.next or 0)

    def age(row: PartitionRow) -> float | None:
        return None if row.offsets.next_ms is None else max(now_ms - row.offsets.next_ms, 0) / 1000

    def is_blocked(row: PartitionRow) -> bool:
        return row.offsets.is_blocked_by_transaction and row.assignee is not None and not is_shared

    def status(row: PartitionRow) -> texts.Status | None:
        at, backlog = row.offsets, row.backlog and row.backlog.size
        if row.is_gap:
            return UNKNOWN_LAG
        if is_blocked(row):
            return texts.Status(3, "blocked by an open transaction")
        if at.has_only_markers:
            return texts.Status(0, "only transaction markers")
        stalled_s = visit.overview.progress.stalled_s(name, (at.topic, at.partition), at.next)
        return progress_status(at.lag, backlog or 0, stalled_s) if at.lag is not None or backlog or stalled_s else None

    columns: list[Column[PartitionRow]] = [
        Column("topic", lambda row: row.offsets.topic, link=lambda row: url("topics", row.offsets.topic, "messages")),
        Column("partition", lambda row: row.offsets.partition, texts.count),
        Column(
            "start offset" if is_shared else "committed offset",
            lambda row: row.offsets.next,
            texts.offset,
            link=lambda row: record(row) if row.offsets.lag else "",
            hint="offset from which the group resumes consuming; it links to the first uncommitted record",
        ),
        Column(
            "end offset",
            lambda row: row.offsets.end,
            texts.offset,
            hint="offset that the next produced record will get",
        ),
        lag_column(lambda row: row.offsets.lag, "number of records not yet consumed"),
        Column("time lag", age, texts.duration, hint="age of the first uncommitted record"),
    ]
    if is_shared:
        columns.append(
            Column(
                "in flight",
                lambda row: row.offsets.delivering,
                texts.count,
                hint="number of records currently acquired by members",
            )
        )
    else:
        columns.append(Column("consumer", lambda row: row.assignee and row.assignee.client_id))
    columns.append(
        Column(
            "state",
            status,
            link=lambda row: url("topics", row.offsets.topic, "producers") if is_blocked(row) else record(row),
        )
    )
    if not visit.is_read_only:
        columns.append(Column("action", lambda row: "Skip record …" if can_skip(row) else "Reset …", link=action))
    return Table(columns, details.partitions, visit.query, text=lambda row: row.offsets.topic, name="partitions")


def _member_table(visit: Visit, details: GroupDetails) -> Table[Member]:
    def remove_url(member: Member) -> str:
        is_removable = details.group.kind == CLASSIC and not visit.is_read_only
        return url("groups", "member", id=details.group.id, member=member.id) if is_removable else ""

    columns: tuple[Column[Member], ...] = (
        Column("member", lambda member: member.instance_id or member.id, link=remove_url),
        Column("client", lambda member: member.client_id),
        Column("host", lambda member: member.host),
        Column("assignment", lambda member: ranges(member.assignment) or "none"),
        Column("state", lambda member: "stable" if member.is_settled else "rebalancing"),
    )
    return Table(columns, details.group.members, visit.query, name="members")


@page.get("/groups/group")
async def overview(visit: Visit) -> Response:
    """Show a group's partitions and members."""
    name = requested_group(visit)
    details = await load_group(visit, name)
    queue = ""
    if details.group.kind == SHARE:
        queue = await visit.cached(("dead letter queue", name), lambda: visible_queue_topic(visit.cluster, name))
    return visit.render(
        "group.html",
        queue=queue,
        has_queue_topic=queue in (visit.overview.topics or {}),
        group=name,
        description=details.group,
        reasons=await diagnose_group(visit, details.group, [row.offsets for row in details.partitions]),
        backlogs=[row.backlog.size for row in details.partitions if row.backlog and row.backlog.size != 0],
        curve=curve(visit.overview.history.samples(name)),
        partitions=_partition_table(visit, details),
        members=_member_table(visit, details),
        command=command(visit, "groups", name),
    )


@page.get("/groups/record")
async def unread_record(visit: Visit) -> Response:
    """Redirect to the first record at or after an offset, or to the offset reset that skips only that record.

    A committed offset can point at a transaction marker or at a record that has been deleted.
    """
    name, query = requested_group(visit), Form(visit.query)
    topic, partition, start = query["topic"], query.number("partition"), query.number("offset")
    offset = await next_record(visit.cluster, topic, partition, start)
    if offset is None:
        raise ValueError(
            f"There is no record in {topic}-{partition} from offset {start:,} on. "
            "The lag also counts transaction markers and deleted records."
        )
    if "skip" not in visit.query:
        return visit.redirect(url("topics", topic, "messages", partition, offset))
    return visit.redirect(f"{_reset_url(name, topic, partition, offset + 1)}&skip={offset}")


async def _member(visit: Visit) -> Member:
    member_id = visit.query.get("member", "")
    found = (await load_group(visit, requested_group(visit))).group.members
    member = next((member for member in found if member.id == member_id), None)
    if member is None:
        raise ValueError(f"{member_id!r} is no longer a member of the group")
    return member


@page.get("/groups/member")
async def member(visit: Visit) -> Response:
    """Ask for confirmation before removing a member from the group."""
    name, found = requested_group(visit), await _member(visit)
    cli_command = command(visit, "groups", name, "--remove-member", found.instance_id or found.id)
    return visit.render(
        "group_member.html", group=name, member=found, reads=ranges(found.assignment), command=cli_command
    )


@page.post("/groups/member", on=member)
async def remove(visit: Visit) -> Response:
    """Remove a member from the group."""
    name, found = requested_group(visit), await _member(visit)
    await remove_member(visit.cluster, name, found)
    return visit.redirect(group_url(name), f"Removed {found.instance_id or found.id} from the group.")
