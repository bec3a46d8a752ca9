"""The page of one group: its offsets and lag per partition, its members' assignments, and its lag history."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from starlette.responses import Response

from blumfeld.client.admin.group_members import Group, Member, Partition, group, remove_member
from blumfeld.client.admin.lag import Standing, standings
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.groups import CLASSIC, SHARE
from blumfeld.console import texts
from blumfeld.console.commands import command
from blumfeld.console.history import curve
from blumfeld.console.page import Page
from blumfeld.console.pages.groups import home
from blumfeld.console.reasons import reasons
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Lag", "/groups/group?id={id}", menu="group", order=10)

MOST_TOPICS: Final = 10
"""The maximum number of topics listed in a member's assignment."""


class Place(NamedTuple):
    """A group's offsets in one partition, and the member that the partition is assigned to."""

    at: Standing
    reader: Member | None


class Seen(NamedTuple):
    """A group's description and its offsets in each partition."""

    group: Group
    places: list[Place]


def asked(visit: Visit) -> str:
    """Return the group ID from the query string. Raises ValueError if it is missing."""
    name = visit.query.get("id", "")
    if not name:
        raise ValueError("the URL has no id parameter to name the group")
    return name


async def look(visit: Visit, name: str) -> Seen:
    """Load a group's members, offsets and lag. Raises `RequestFailed` if the group does not exist."""

    async def ask(cluster: ClusterClient) -> Seen:
        found = await group(cluster, name)
        readers = {place: member for member in found.members for place in member.has}
        read = () if found.kind == SHARE else readers
        places = await standings(cluster, name, found.kind, read)
        return Seen(found, [Place(at, readers.get((at.topic, at.partition))) for at in places])

    return await visit.cached(("group", name), lambda: ask(visit.cluster))


def ranges(places: Iterable[Partition]) -> str:
    """Format partitions as ranges per topic, such as `audit 0; orders 0–3, 5`."""
    topics: dict[str, list[int]] = {}
    for topic, partition in sorted(places):
        topics.setdefault(topic, []).append(partition)
    words = []
    for topic, partitions in list(topics.items())[:MOST_TOPICS]:
        runs: list[list[int]] = []
        for partition in partitions:
            if runs and runs[-1][-1] == partition - 1:
                runs[-1][1:] = [partition]
            else:
                runs.append([partition])
        words.append(f"{topic} {', '.join('–'.join(map(str, run)) for run in runs)}")
    more = len(topics) - MOST_TOPICS
    return "; ".join(words) + (f" and {more} more topics" if more > 0 else "")


def _places(visit: Visit, seen: Seen) -> Table[Place]:
    name, is_shared, now_ms = seen.group.id, seen.group.kind == SHARE, visit.cluster.env.clock.time_ms()

    def reset(place: Place) -> str:
        if visit.is_read_only or place.at.next is None:
            return ""
        where = f"{place.at.topic}:{place.at.partition}"
        return url("groups", "reset", id=name, to="offset", value=place.at.next, places=where)

    def age(place: Place) -> float | None:
        return None if place.at.next_ms is None else max(now_ms - place.at.next_ms, 0) / 1000

    def is_held(place: Place) -> bool:
        return place.at.is_held and place.reader is not None and not is_shared

    columns: list[Column[Place]] = [
        Column("topic", lambda place: place.at.topic, link=lambda place: url("topics", place.at.topic)),
        Column("partition", lambda place: place.at.partition, texts.count),
        Column(
            "start offset" if is_shared else "committed offset",
            lambda place: place.at.next,
            texts.count,
            link=reset,
            hint="offset from which the group resumes consuming",
        ),
        Column(
            "end offset", lambda place: place.at.end, texts.count, hint="offset that the next produced record will get"
        ),
        Column("lag", lambda place: place.at.lag, texts.count, hint="number of records not yet consumed"),
        Column("time lag", age, texts.duration, hint="age of the oldest record not yet consumed"),
    ]
    if is_shared:
        columns.append(
            Column(
                "in flight",
                lambda place: place.at.delivering,
                texts.count,
                hint="number of records currently acquired by members",
            )
        )
    else:
        columns.append(Column("consumer", lambda place: place.reader and place.reader.client_id))
    columns.append(
        Column(
            "state",
            lambda place: "blocked by an open transaction" if is_held(place) else "",
            link=lambda place: url("topics", place.at.topic, "producers") if is_held(place) else "",
            state=lambda place: "warn" if is_held(place) else "",
        )
    )
    return Table(columns, seen.places, visit.query, text=lambda place: place.at.topic, name="partitions")


def _members(visit: Visit, seen: Seen) -> Table[Member]:
    def leave(member: Member) -> str:
        can_go = seen.group.kind == CLASSIC and not visit.is_read_only
        return url("groups", "member", id=seen.group.id, member=member.id) if can_go else ""

    columns: tuple[Column[Member], ...] = (
        Column("member", lambda member: member.instance_id or member.id, link=leave),
        Column("client", lambda member: member.client_id),
        Column("host", lambda member: member.host),
        Column("assignment", lambda member: ranges(member.has) or "none"),
        Column("state", lambda member: "" if member.is_settled else "rebalancing"),
    )
    return Table(columns, seen.group.members, visit.query, name="members")


@page.get("/groups/group")
async def overview(visit: Visit) -> Response:
    """Show a group's partitions and members."""
    name = asked(visit)
    seen = await look(visit, name)
    return visit.render(
        "group.html",
        group=name,
        description=seen.group,
        reasons=await reasons(visit, seen.group, [place.at for place in seen.places]),
        curve=curve(visit.overview.history.of(name)),
        partitions=_places(visit, seen),
        members=_members(visit, seen),
        command=command(visit, "groups", name),
    )


async def _member(visit: Visit) -> Member:
    wanted = visit.query.get("member", "")
    found = (await look(visit, asked(visit))).group.members
    member = next((member for member in found if member.id == wanted), None)
    if member is None:
        raise ValueError(f"{wanted!r} is no longer a member of the group")
    return member


@page.get("/groups/member")
async def member(visit: Visit) -> Response:
    """Ask for confirmation before removing a member from the group."""
    name, found = asked(visit), await _member(visit)
    same = command(visit, "groups", name, "--remove-member", found.instance_id or found.id)
    return visit.render("group_member.html", group=name, member=found, reads=ranges(found.has), command=same)


@page.post("/groups/member", on=member)
async def leave(visit: Visit) -> Response:
    """Remove a member from the group."""
    name, found = asked(visit), await _member(visit)
    await remove_member(visit.cluster, name, found)
    return visit.redirect(home(name), f"Removed {found.instance_id or found.id} from the group.")
