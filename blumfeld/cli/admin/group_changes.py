"""The options of `blumfeld groups` that export, reset or delete offsets, delete groups, and remove members.

They follow `kafka-consumer-groups.sh`: an offset reset is a dry run unless `--execute` is given.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Sequence
from functools import reduce
from typing import TYPE_CHECKING, Any, TypeVar

import click

from blumfeld.cli.admin.group_details import record_summary
from blumfeld.cli.admin.hidden_topics import warn_of_hidden_topics
from blumfeld.cli.common.advice import advice
from blumfeld.cli.common.output import EMPTY_CELL, show
from blumfeld.client.admin.group_members import group as found_group
from blumfeld.client.admin.group_members import remove_member
from blumfeld.client.admin.group_offsets import (
    AsCommitted,
    AsSaved,
    AtOffset,
    AtTime,
    GroupOffsets,
    OffsetReset,
    PartitionSelection,
    ResetTarget,
    ShiftedBy,
    is_selected,
    parse_topic_partitions,
)
from blumfeld.client.admin.offset_files import format_offsets, read_offsets
from blumfeld.client.admin.rights import denied_topics, known_hidden_topics
from blumfeld.client.admin.skipped_records import LATER_RECORD, describe_skip, preview_skips
from blumfeld.client.admin.streams_groups import topics_of
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.client.errors import naming_changes
from blumfeld.client.groups import STREAMS
from blumfeld.config import durations
from blumfeld.env import times
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

F = TypeVar("F", bound=Callable[..., Any])
T = TypeVar("T")


def _option_type(parse: Callable[[str], T]) -> Callable[[str], T]:
    """Wrap a parser as a click option type that reports a ValueError as a usage error."""

    def convert(text: str) -> T:
        try:
            return parse(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from error

    return convert


moment = _option_type(times.parse_timestamp_ms)
duration = _option_type(durations.duration)

_INTERNAL_SUFFIXES = ("-changelog", "-repartition")
_OPTIONS = (
    click.option(
        "--reset",
        "--reset-offsets",
        is_flag=True,
        help="Reset the offsets of an inactive GROUP. Requires a target, such as --to-earliest or --shift-by.",
    ),
    click.option("--to-earliest", is_flag=True, help="Reset to the earliest offset."),
    click.option("--to-latest", is_flag=True, help="Reset to the latest offset."),
    click.option(
        "--to-datetime",
        type=moment,
        metavar="TIME",
        help="Reset to the first record at or after TIME, such as 2026-01-31T18:00 (UTC).",
    ),
    click.option(
        "--by-duration",
        type=duration,
        metavar="TIME",
        help="Reset to the first record that is no older than this duration, such as PT1H30M or 90m.",
    ),
    click.option("--to-offset", type=click.IntRange(0), help="Reset to this offset in each partition."),
    click.option(
        "--shift-by",
        type=int,
        metavar="RECORDS",
        help="Shift the committed offsets by this many records; a negative number rewinds.",
    ),
    click.option(
        "--to-current",
        is_flag=True,
        help="Keep each committed offset, and reset partitions without one to the latest offset.",
    ),
    click.option(
        "--from-file",
        type=click.File("rb"),
        metavar="FILE",
        help="Reset to the offsets that --export saved, from this or another group. Use - for standard input.",
    ),
    click.option(
        "--export",
        is_flag=True,
        help="Print the committed offsets, or the new offsets of a reset, as CSV lines: TOPIC,PARTITION,OFFSET.",
    ),
    click.option(
        "--topic",
        "topics",
        type=_option_type(parse_topic_partitions),
        multiple=True,
        metavar="TOPIC[:0,2]",
        help=(
            "Apply only to this topic or these partitions; repeatable. Without GROUP, list the groups that read "
            "TOPIC.  [default: all partitions with committed offsets]"
        ),
    ),
    click.option(
        "--execute", is_flag=True, help="Apply the reset. Without this option, --reset only prints the new offsets."
    ),
    click.option("--dry-run", is_flag=True, help="Only print the new offsets. This is the default for --reset."),
    click.option(
        "--delete",
        is_flag=True,
        help=(
            "Delete GROUP immediately, without a dry run. If --topic is given, delete only the group's offsets "
            "for that topic."
        ),
    ),
    click.option(
        "--remove-member",
        metavar="MEMBER",
        help="Remove a member from GROUP (classic or consumer protocol), by member ID or group instance ID.",
    ),
    click.option(
        "--delete-internal-topics",
        "--delete-all-internal-topics",
        "internal",
        is_flag=True,
        help="Also delete the internal topics of a Kafka Streams application that uses group.protocol=streams.",
    ),
)


_DESTINATIONS: dict[str, Callable[[Any, int], ResetTarget]] = {
    "to_earliest": lambda _, now_ms: AtTime(EARLIEST),
    "to_latest": lambda _, now_ms: AtTime(LATEST),
    "to_datetime": lambda since_ms, now_ms: AtTime(since_ms),
    "by_duration": lambda ago_ms, now_ms: AtTime(max(now_ms - ago_ms, 0)),
    "to_offset": lambda offset, now_ms: AtOffset(offset),
    "shift_by": lambda records, now_ms: ShiftedBy(records),
    "to_current": lambda _, now_ms: AsCommitted(),
    "from_file": lambda offsets, now_ms: AsSaved(offsets),
}


def change_options(command: F) -> F:
    """Add the options that modify a group, such as `--reset` and `--delete`, to a command."""
    return reduce(lambda decorated, option: option(decorated), reversed(_OPTIONS), command)


def given_options(changes: dict[str, Any]) -> list[str]:
    """Return the names of the group-modifying options, such as `--reset` and `--delete`, that the user gave."""
    return [name for name, value in changes.items() if value is not None and value is not False and value != ()]


def check_options(changes: dict[str, Any]) -> None:
    """Raise UsageError if the group options conflict or an offset reset has no target."""
    names = given_options(changes)
    if changes["remove_member"]:
        if others := [_option_flag(name) for name in names if name != "remove_member"]:
            raise click.UsageError(f"--remove-member cannot be combined with {' and '.join(others)}")
        return
    targets = [_option_flag(name) for name in names if name in _DESTINATIONS]
    if changes["delete"]:
        if others := [_option_flag(name) for name in names if name not in ("delete", "topics", "internal", "execute")]:
            raise click.UsageError(f"--delete cannot be combined with {' and '.join(others)}")
        if changes["internal"] and changes["topics"]:
            raise click.UsageError(
                "--delete-internal-topics applies to the whole group and cannot be combined with --topic"
            )
    elif len(targets) != 1 and not _only_exports(changes):
        choice = (
            f"{' or '.join(targets)}, not both" if targets else f"one of {', '.join(map(_option_flag, _DESTINATIONS))}"
        )
        raise click.UsageError(f"--reset requires exactly one target: {choice}")
    if changes["execute"] and changes["dry_run"]:
        raise click.UsageError("--execute cannot be combined with --dry-run")
    if len(dict(changes["topics"])) < len(changes["topics"]):
        raise click.UsageError("--topic names the same topic twice. List its partitions together, as in TOPIC:0,2")


def _only_exports(changes: dict[str, Any]) -> bool:
    return set(given_options(changes)) - {"topics"} == {"export"}


def _option_flag(name: str) -> str:
    return {"topics": "--topic", "internal": "--delete-internal-topics"}.get(name, f"--{name.replace('_', '-')}")


async def change_group(
    cluster: ClusterClient, group: str, kind: str, changes: dict[str, Any], *, as_json: bool
) -> None:
    """Remove a group member, delete a group or its offsets, or reset its offsets, and print the result.

    `changes` holds the command-line options. `kind` is the group type, or empty if the group does not exist yet.
    """
    if changes["remove_member"]:
        await _remove_member(cluster, group, changes["remove_member"])
        click.echo(
            json.dumps({"removed": changes["remove_member"]})
            if as_json
            else f"Removed member {changes['remove_member']}"
        )
        return
    offsets, topics = GroupOffsets(cluster, group, kind), dict(changes["topics"]) or None
    internal = await _internal_topics(cluster, group, kind) if changes["internal"] else []
    if changes["delete"]:
        result = await _delete(cluster, offsets, group, topics)
        await _delete_topics(cluster, internal, after=f"deleted group {group}")
        if as_json:
            show([(group, list(topics or ()))], ("deleted", "topics"), as_json=True)
        elif result:
            click.echo(result)
        return
    if topics is None and not changes["from_file"]:
        await warn_of_hidden_topics(cluster)
    if _only_exports(changes):  # not a reset to the current offsets, which would move those outside the log
        await _export(cluster, offsets, group, topics)
        return
    saved = read_offsets(changes["from_file"], group) if changes["from_file"] else {}
    await offsets.check_empty()
    (target,) = (name for name in given_options(changes) if name in _DESTINATIONS)
    moves = await offsets.plan(_DESTINATIONS[target](saved or changes[target], cluster.env.clock.time_ms()), topics)
    for move in moves:
        if move.warning:
            warn(move.warning)
    if changes["execute"]:
        await offsets.reset(moves)
        await _delete_topics(cluster, internal, after=f"reset the offsets of group {group}")
    if changes["export"]:
        click.echo(format_offsets({(move.topic, move.partition): move.offset for move in moves}), nl=False)
    elif moves or as_json or not sys.stdout.isatty():
        show(
            [
                (
                    move.topic,
                    move.partition,
                    move.committed if move.committed >= 0 else EMPTY_CELL,
                    move.offset,
                    move.lag,
                )
                for move in moves
            ],
            ("topic", "partition", "committed", "new offset", "lag"),
            headings={"committed": "committed offset"},
            as_json=as_json,
        )
    if not changes["execute"]:
        await _preview_losses(cluster, moves, internal)
    if not moves:
        click.echo(
            f"Group {group} has no committed offsets{await _if_visible(cluster)}. Select a topic with --topic.",
            err=True,
        )
    elif changes["execute"]:
        skips = [describe_skip(move) for move in moves if move.skipped]
        click.echo("\n".join([*skips, f"Committed the new offsets of group {group}."]), err=True)
    else:
        action = "reset the offsets" if kind else f"create the new group {group} with these offsets"
        click.echo(f"Nothing was changed. Add --execute to {action}.", err=True)


async def _preview_losses(cluster: ClusterClient, moves: Sequence[OffsetReset], internal: Sequence[str]) -> None:
    """Print the records that a reset would skip, and the topics that it would delete."""
    for skip in await preview_skips(cluster, moves, record_summary):
        click.echo(skip.text, err=True)
        for index, summary in enumerate(skip.records):
            click.echo(f"  {'Then' if index else 'The first uncommitted record is at'} {summary}", err=True)
    if any(move.skipped and move.committed >= 0 for move in moves):
        click.echo(LATER_RECORD, err=True)
    if internal:
        click.echo(f"The reset deletes the internal topics {', '.join(internal)}.", err=True)


async def _delete(cluster: ClusterClient, offsets: GroupOffsets, group: str, topics: PartitionSelection | None) -> str:
    """Delete a group or its selected offsets. Return the message to print, which is empty if nothing was deleted."""
    if topics is None:
        await offsets.delete()
        return f"Deleted group {group}"
    found = await offsets.topics_with_offsets(topics)
    await offsets.delete_offsets(topics)
    denied = await denied_topics(cluster, topics.keys() - found)
    for topic in denied:
        warn(f"no offsets of {topic} were deleted: the user is not authorized to describe it.")
    for topic in sorted(topics.keys() - {*found, *denied}):
        click.echo(f"Nothing to delete: group {group} has no offsets in the selected partitions of {topic}.", err=True)
    return f"Deleted the offsets of group {group} for {', '.join(found)}" if found else ""


async def _if_visible(cluster: ClusterClient) -> str:
    """Return the qualifier for a statement that a group has no offsets."""
    return " that the user is authorized to see" if await known_hidden_topics(cluster) else ""


async def _export(cluster: ClusterClient, offsets: GroupOffsets, group: str, topics: PartitionSelection | None) -> None:
    current = {at: offset for at, offset in (await offsets.current_offsets()).items() if offset >= 0}
    if topics is not None:
        current = {at: offset for at, offset in current.items() if is_selected(topics, *at)}
    if not current:
        where = " there" if topics else ""
        raise click.ClickException(
            f"Group {group} has no committed offsets{where} to export{await _if_visible(cluster)}."
        )
    for topic in sorted(set(topics or ()) - {topic for topic, _ in current}):
        visible = await _if_visible(cluster)
        warn(f"group {group} has no offsets{visible} in the selected partitions of {topic}.")
    click.echo(format_offsets(current), nl=False)


async def _remove_member(cluster: ClusterClient, group: str, name: str) -> None:
    members = (await found_group(cluster, group)).members
    member = next((member for member in members if name in (member.id, member.instance_id)), None)
    if member is None:
        member_names = ", ".join(member.instance_id or member.id for member in members) or "none"
        raise click.ClickException(f"{name} is not a member of group {group}. Members: {member_names}")
    await remove_member(cluster, group, member)


async def _internal_topics(cluster: ClusterClient, group: str, kind: str) -> list[str]:
    """Return the existing internal topics of a streams group. Refuse another group that seems to have some."""
    existing = sorted(topic.name or "" for topic in (await cluster.metadata()).topics)
    if kind == STREAMS:
        found = sorted((await topics_of(cluster, group)).internal.intersection(existing))
    # A name is no proof: app-v2-counts-changelog can belong to the application app or to app-v2.
    elif found := [name for name in existing if name.startswith(f"{group}-") and name.endswith(_INTERNAL_SUFFIXES)]:
        raise click.ClickException(
            f"Nothing was changed. Group {group} is not a streams group (group.protocol=streams), so the broker does "
            f"not know its internal topics. These have matching names: {', '.join(found)}.\nOmit "
            f"--delete-internal-topics, and delete those of this application with {advice('topics delete', 'TOPIC')}."
        )
    if not found:
        click.echo(f"Group {group} has no internal topics to delete.", err=True)
    return found


async def _delete_topics(cluster: ClusterClient, topics: Sequence[str], *, after: str) -> None:
    with naming_changes("done") as done:
        done.append(after)
        for topic in topics:
            await cluster.delete_topic(topic)
            done.append(f"deleted topic {topic}")
    if topics:
        click.echo(f"Deleted the internal topics {', '.join(topics)}.", err=True)
