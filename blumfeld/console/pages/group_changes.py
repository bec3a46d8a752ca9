"""Pages that reset a group's offsets, delete its offsets or delete the group.

Each change is applied only after a preview or a confirmation.
"""

from __future__ import annotations

import json
from typing import Final

from starlette.responses import Response

from blumfeld.client.admin.group_offsets import (
    AtOffset,
    AtTime,
    GroupOffsets,
    OffsetReset,
    ResetTarget,
    ShiftedBy,
    parse_topic_partitions,
)
from blumfeld.client.admin.rights import check_may_describe
from blumfeld.client.admin.skipped_records import LATER_RECORD, preview_skips
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.config.durations import duration
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.forms import Form
from blumfeld.console.page import Page
from blumfeld.console.pages.group import load_group, requested_group
from blumfeld.console.pages.groups import group_url
from blumfeld.console.search import Row, TruncatedRecord
from blumfeld.console.tables import Column, Table
from blumfeld.console.visit import Visit
from blumfeld.env.times import parse_timestamp_ms

page = Page("", "/groups/reset")

STRATEGIES: Final = {
    "earliest": "Earliest offset",
    "latest": "Latest offset",
    "offset": "Specific offset",
    "datetime": "Date and time",
    "duration": "Duration ago",
    "shift": "Shift by a number of records",
}
"""The offset reset strategies and their labels."""
_OPTIONS: Final = {
    "datetime": "--to-datetime",
    "duration": "--by-duration",
    "shift": "--shift-by",
    "offset": "--to-offset",
}
_MAX_SHIFT: Final = 1 << 62

COLUMNS: Final[tuple[Column[OffsetReset], ...]] = (
    Column("topic", lambda move: move.topic),
    Column("partition", lambda move: move.partition, texts.count),
    Column("current offset", lambda move: move.committed if move.committed >= 0 else None, texts.offset),
    Column(
        "new offset",
        lambda move: move.offset,
        texts.offset,
        state=lambda move: "" if move.offset == move.committed else "good",
    ),
    Column("new lag", lambda move: move.lag, texts.count, hint="number of records to consume after the reset"),
)


def destination(form: Form, now_ms: int) -> ResetTarget:
    """Parse the form's reset strategy and value. Raises ValueError if they are invalid."""
    value = form["value"].strip()
    match form["to"]:
        case "earliest":
            return AtTime(EARLIEST)
        case "latest":
            return AtTime(LATEST)
        case "offset":
            return AtOffset(form.number("value"))
        case "shift":
            return ShiftedBy(form.number("value", least=-_MAX_SHIFT))
        case "datetime":
            return AtTime(parse_timestamp_ms(value))
        case "duration":
            return AtTime(max(now_ms - duration(value), 0))
        case other:
            raise ValueError(f"unknown reset strategy {other!r}: expected one of {', '.join(STRATEGIES)}")


@page.get("/groups/reset")
async def reset(visit: Visit) -> Response:
    """Show the form for resetting offsets, prefilled from the query string."""
    name = requested_group(visit)
    details = await load_group(visit, name)
    skipped = Form(visit.query).number("skip") if "skip" in visit.query else None
    return visit.render(
        "group_reset.html",
        group=name,
        members=len(details.group.members),
        strategies=STRATEGIES.items(),
        skipped=skipped,
        later_record=LATER_RECORD,
    )


@page.post("/groups/reset", on=reset, changes=False)
async def preview(visit: Visit) -> Response:
    """Preview the new offset of each partition. The group must have no active members."""
    name, form = requested_group(visit), visit.form
    offsets = await _offsets(visit, name)
    await offsets.check_empty()
    wanted = dict(map(parse_topic_partitions, form["places"].split()))
    if len(wanted) < len(form["places"].split()):
        raise ValueError("A topic is listed twice. List its partitions together, as in orders:0,2.")
    moves = await offsets.plan(destination(form, visit.cluster.env.clock.time_ms()), wanted or None)
    if not moves:
        raise ValueError(f"group {name} has no committed offsets: enter the topics whose offsets you want to set")
    option = _OPTIONS.get(form["to"], f"--to-{form['to']}")
    value = form.number("value", least=-_MAX_SHIFT) if form["to"] in ("offset", "shift") else form["value"].strip()
    words = [option, value] if form["to"] in _OPTIONS else [option]
    topic_options = [word for item in form["places"].split() for word in ("--topic", item)]
    warnings = [move.warning for move in moves if move.warning]
    if value and form["to"] not in _OPTIONS:  # not refused, because a link may have filled in the value
        warnings.append(f"A reset to the {form['to']} offset takes no value, so {value} is not used.")
    skips = await preview_skips(visit.cluster, moves, TruncatedRecord.from_record)
    return visit.render(
        "group_preview.html",
        skips=[(skip.text, [(kept.record.topic, await _row(visit, kept)) for kept in skip.records]) for skip in skips],
        later_record=LATER_RECORD,
        warnings=warnings,
        group=name,
        moves=Table(COLUMNS, moves, {}),
        previewed_json=json.dumps([(reset.topic, reset.partition, reset.offset) for reset in moves]),
        command=command(visit, "groups", name, "--reset", *words, *topic_options, "--execute"),
    )


async def _row(visit: Visit, kept: TruncatedRecord) -> Row:
    decoder = await visit.console.schemas.decoder(kept.record.topic)
    row = kept.row(decoder, "")
    return kept.row(decoder, "") if await decoder.load_missing() else row


@page.post("/groups/move", on=reset)
async def move(visit: Visit) -> Response:
    """Commit the previewed offsets."""
    name = requested_group(visit)
    try:
        previewed = [
            (str(topic), int(partition), int(offset)) for topic, partition, offset in json.loads(visit.form["moves"])
        ]
    except (TypeError, ValueError, OverflowError, RecursionError):
        raise ValueError("the form contains no valid offsets; preview the reset again") from None
    offsets = await _offsets(visit, name)
    await offsets.check_empty()
    await offsets.reset([OffsetReset(topic, partition, -1, offset, offset) for topic, partition, offset in previewed])
    return visit.redirect(group_url(name), f"The offsets of group {name} were reset.")


@page.get("/groups/delete")
async def confirm_delete(visit: Visit) -> Response:
    """Ask for confirmation before deleting a group or its offsets for one topic."""
    name = requested_group(visit)
    details = await load_group(visit, name)
    topics = sorted({item.offsets.topic for item in details.partitions if item.offsets.next is not None})
    return visit.render(
        "group_delete.html",
        group=name,
        members=len(details.group.members),
        topics=topics,
        choices=[(topic, topic) for topic in topics],
        command=command(visit, "groups", name, "--delete"),
    )


@page.post("/groups/delete", on=confirm_delete)
async def delete(visit: Visit) -> Response:
    """Delete a group, or only its committed offsets for one topic."""
    name, topic = requested_group(visit), visit.form.selection("topic")
    offsets = await _offsets(visit, name)
    if topic:
        if not await offsets.topics_with_offsets({topic: None}):
            await check_may_describe(visit.cluster, topic)
            return visit.redirect(group_url(name), f"Nothing to delete: {name} has no offsets for {topic}.")
        await offsets.delete_offsets({topic: None})
        return visit.redirect(group_url(name), f"Deleted the offsets of {name} for {topic}.")
    await offsets.delete()
    return visit.redirect("/groups", f"Deleted group {name}.")


async def _offsets(visit: Visit, name: str) -> GroupOffsets:
    return GroupOffsets(visit.cluster, name, (await load_group(visit, name)).group.kind)
