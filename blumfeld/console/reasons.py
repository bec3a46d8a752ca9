"""Diagnose why a group is not making progress or why it rebalanced."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.transactions import Active, Transactions
from blumfeld.client.groups import SHARE
from blumfeld.console.connections import LATELY_MS
from blumfeld.console.failures import TROUBLES
from blumfeld.console.pages.clients import Seen, home, look, name_of
from blumfeld.console.templating import url
from blumfeld.console.texts import duration

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.client.admin.group_members import Group
    from blumfeld.client.admin.lag import Standing
    from blumfeld.console.visit import Visit

MOST: Final = 5
"""The maximum number of partitions or clients that a diagnosis covers."""


class Reason(NamedTuple):
    """One diagnosis, with an optional link. Its severity is "warn", or empty if it is only informational."""

    text: str
    link: str = ""
    severity: str = "warn"


async def reasons(visit: Visit, group: Group, places: Sequence[Standing]) -> list[Reason]:
    """Return all diagnoses for a group, the most severe first."""
    held, slow, rebalanced = await asyncio.gather(
        _transactions(visit, [place for place in places if place.is_held and group.members]),
        _clients(visit, group),
        _rebalances(visit, group),
    )
    return [*_unread(group, places), *held, *slow, *rebalanced]


def _unread(group: Group, places: Sequence[Standing]) -> list[Reason]:
    """Report partitions that have lag but are not assigned to any member."""
    waiting = [place for place in places if place.lag]
    if not group.members:
        return (
            [Reason("The group has no active members, so its lag will remain until a consumer joins.")]
            if waiting
            else []
        )
    if group.kind == SHARE:
        return []
    read = {place for member in group.members for place in member.has}
    alone = [place for place in waiting if (place.topic, place.partition) not in read]
    if not alone:
        return []
    names = ", ".join(f"{place.topic}-{place.partition}" for place in alone[:MOST])
    more = f" and {len(alone) - MOST} more partitions" if len(alone) > MOST else ""
    reason = "the group is rebalancing" if not _is_settled(group) else "no member subscribes to the topic"
    return [Reason(f"There are unconsumed records in {names}{more}, but no member is assigned: {reason}.")]


def _is_settled(group: Group) -> bool:
    return all(member.is_settled for member in group.members)


async def _transactions(visit: Visit, held: list[Standing]) -> list[Reason]:
    """Report the open transactions that block the group's read_committed consumers."""
    if not held:
        return []

    async def ask() -> tuple[list[Active], dict[int, str]]:
        asked = Transactions(visit.cluster)
        found = await asked.producers([(place.topic, place.partition) for place in held[:MOST]])
        found = [each for each in found if each.first_offset >= 0]
        return found, await asked.names({each.producer_id for each in found})

    try:
        found, names = await visit.cached(("held", *((place.topic, place.partition) for place in held[:MOST])), ask)
    except TROUBLES:
        return []
    diagnoses = []
    for place in held[:MOST]:
        here = [each for each in found if (each.topic, each.partition) == (place.topic, place.partition)]
        for first in sorted(here, key=lambda each: each.first_offset)[:1]:
            name = names.get(first.producer_id)
            who = f"transaction {name}" if name else "a hanging transaction"
            link = url("transactions", "transaction", id=name) if name else url("topics", place.topic, "producers")
            where = f"{place.topic}-{place.partition}"
            diagnoses.append(
                Reason(
                    f"Consumers with read_committed are blocked in {where} at offset "
                    f"{first.first_offset:,}: {who} of producer {first.producer_id} is still open.",
                    link,
                )
            )
    return diagnoses


async def _clients(visit: Visit, group: Group) -> list[Reason]:
    """Report the recent errors and quota throttling of the group's clients."""
    if not (visit.controls and group.members):
        return []
    seen: Seen = await look(visit)
    now_ms, diagnoses = visit.cluster.env.clock.time_ms(), []
    for client in seen.clients:
        if group.id not in client.groups:
            continue
        if client.throttled_ms(now_ms):
            diagnoses.append(Reason(f"{name_of(client)} is throttled by a quota.", home(client.identity)))
        refusal = client.last_refusal
        if refusal is not None and now_ms - refusal.last_ms < LATELY_MS:
            text = f"{name_of(client)} recently received the error {refusal.error}. {refusal.reason}"
            diagnoses.append(Reason(text, home(client.identity)))
    return diagnoses[:MOST]


async def _rebalances(visit: Visit, group: Group) -> list[Reason]:
    """Report the causes of the group's recent rebalances."""
    if group.coordinator not in visit.controls.nodes:
        return []

    async def ask() -> list[dict[str, object]]:
        told = await visit.controls.ask_each("rebalances", group=group.id)
        found: list[dict[str, object]] = told.answers.get(group.coordinator, [])
        return found

    now_ms, diagnoses = visit.cluster.env.clock.time_ms(), []
    for cause in reversed(await visit.cached(("rebalances", group.id), ask)):
        at_ms, reason = cause["at_ms"], cause["why"]
        assert isinstance(at_ms, int)
        diagnoses.append(Reason(f"Rebalanced {duration(max(now_ms - at_ms, 0) / 1000)} ago: {reason}.", severity=""))
    return diagnoses
