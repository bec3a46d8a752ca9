"""Diagnose why a group is not making progress or why it rebalanced."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.backlog import next_record
from blumfeld.client.admin.rights import may_have_authorizer
from blumfeld.client.admin.skipped_records import BLOCKING_STATES, NO_MEMBERS
from blumfeld.client.admin.transactions import ActiveProducer, Transactions
from blumfeld.client.consumer.transaction_outcomes import Outcome
from blumfeld.client.groups import SHARE
from blumfeld.console.connections import RECENT_MS
from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.console.pages.clients import ClientList, client_name, client_url, load_clients
from blumfeld.console.progress import STALL_S
from blumfeld.console.templating import url
from blumfeld.console.texts import duration
from blumfeld.env.printable import counted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.client.admin.group_members import Group
    from blumfeld.client.admin.lag import PartitionLag
    from blumfeld.console.visit import Visit

MAX_LISTED: Final = 5
"""The maximum number of partitions or clients that a diagnosis covers."""


class Diagnosis(NamedTuple):
    """A message that explains why a group is stalled or has rebalanced, with an optional link.

    `severity` is "bad", "warn", or an empty string if the message is only informational.
    """

    text: str
    link: str = ""
    severity: str = "warn"
    record: str = ""
    """The `record_url` of the record that the message is about."""


def record_url(group_id: str, at: PartitionLag, offset: int) -> str:
    """Return the URL that leads to the first record at or after an offset. With `&skip=1`, it offers to skip it."""
    return url("groups", "record", id=group_id, topic=at.topic, partition=at.partition, offset=offset)


async def diagnose_group(visit: Visit, group: Group, offsets: Sequence[PartitionLag]) -> list[Diagnosis]:
    """Return messages that explain why a group is stalled or has rebalanced, starting with its state."""
    if not group.members and group.state not in BLOCKING_STATES:
        return [*await _without_members(visit, group, offsets), *await _rebalances(visit, group)]
    waiting, blocked, client_problems, rebalanced = await asyncio.gather(
        _waiting_records(visit, group, _being_read(group, offsets)),
        _transactions(visit, [at for at in offsets if at.is_blocked_by_transaction and group.members]),
        _clients(visit, group),
        _rebalances(visit, group),
    )
    return [*_not_reading(group, offsets), *waiting, *blocked, *client_problems, *rebalanced]


async def _without_members(visit: Visit, group: Group, offsets: Sequence[PartitionLag]) -> list[Diagnosis]:
    """Report that no consumer reads the group's lag, with a link to the oldest waiting record."""
    if not any(at.lag for at in offsets):
        return []
    waiting = [at for at in offsets if at.lag and not at.has_only_markers]
    oldest = await _oldest_record(visit, group, waiting)
    return [Diagnosis(NO_MEMBERS) if oldest is None else oldest._replace(text=f"{NO_MEMBERS} {oldest.text}")]


def _being_read(group: Group, offsets: Sequence[PartitionLag]) -> Sequence[PartitionLag]:
    """Return the partitions in which a record can block a consumer."""
    if group.state in BLOCKING_STATES:
        return []
    assigned = {partition for member in group.members for partition in member.assignment}
    return [at for at in offsets if (at.topic, at.partition) in assigned]


async def _waiting_records(visit: Visit, group: Group, offsets: Sequence[PartitionLag]) -> list[Diagnosis]:
    """Report the stalled partitions or, if none is known, the oldest record at which the group may be stuck.

    A console that was just opened has seen no stall yet. An old record shows where to look, but it proves no stall.
    """
    now_ms, progress, stalled, old = visit.cluster.env.clock.time_ms(), visit.overview.progress, [], []
    for at in offsets:
        if at.next is not None and at.lag and not at.is_blocked_by_transaction:
            age_s = 0 if at.next_ms is None else (now_ms - at.next_ms) / 1000
            if seconds := progress.stalled_s(group.id, (at.topic, at.partition), at.next):
                text = f"{at.topic}-{at.partition} has made no progress for at least {duration(seconds)}"
                text += f": its committed offset is still {at.next:,}."
                text += f" The first uncommitted record is {duration(age_s)} old." if age_s >= 1 else ""
                stalled.append((seconds, Diagnosis(text, "", "bad", record_url(group.id, at, at.next))))
            elif age_s >= STALL_S and not progress.has_moved(group.id, (at.topic, at.partition), at.next):
                old.append(at)
    if stalled:
        return [diagnosis for _, diagnosis in sorted(stalled, key=lambda item: -item[0])[:MAX_LISTED]]
    oldest = await _oldest_record(visit, group, old)
    return [] if oldest is None else [oldest]


async def _oldest_record(visit: Visit, group: Group, offsets: Sequence[PartitionLag]) -> Diagnosis | None:
    """Report the oldest record that waits in one of the partitions. Their lag may hold no committed record."""
    now_ms = visit.cluster.env.clock.time_ms()
    for at in sorted(offsets, key=lambda at: math.inf if at.next_ms is None else at.next_ms)[:MAX_LISTED]:
        start = at.next or 0
        look_up = partial(next_record, visit.cluster, at.topic, at.partition, start, only=Outcome.COMMITTED)
        with suppress(ValueError, *CLUSTER_ERRORS):
            if await visit.cached(("next record", at.topic, at.partition, start), look_up) is not None:
                age_s = 0 if at.next_ms is None else (now_ms - at.next_ms) / 1000
                state = f"{duration(age_s)} old" if age_s >= 1 else f"at offset {start:,}"
                text = f"The first uncommitted record in {at.topic}-{at.partition} is {state}."
                if group.members:
                    text += (
                        f" If the committed offset stays at {start:,}, a consumer may be stuck on it or a later one."
                    )
                return Diagnosis(text, record=record_url(group.id, at, start))
    return None


def _not_reading(group: Group, offsets: Sequence[PartitionLag]) -> list[Diagnosis]:
    """Report a rebalance, or partitions that have lag but are not assigned to any member."""
    if group.state in BLOCKING_STATES:
        return [Diagnosis(BLOCKING_STATES[group.state])]
    lagging = [partition for partition in offsets if partition.lag]
    if group.kind == SHARE:
        return []
    assigned = {partition for member in group.members for partition in member.assignment}
    unassigned = [partition for partition in lagging if (partition.topic, partition.partition) not in assigned]
    if not unassigned:
        return []
    names = ", ".join(f"{partition.topic}-{partition.partition}" for partition in unassigned[:MAX_LISTED])
    unlisted = len(unassigned) - MAX_LISTED
    more = f" and {counted(unlisted, 'more partition')}" if unlisted > 0 else ""
    reason = "no member subscribes to the topic"
    return [Diagnosis(f"There are unconsumed records in {names}{more}, but no member is assigned: {reason}.")]


async def _transactions(visit: Visit, blocked: list[PartitionLag]) -> list[Diagnosis]:
    """Report the open transactions that block the group's read_committed consumers."""
    if not blocked:
        return []

    async def load() -> tuple[list[ActiveProducer], dict[int, str], bool]:
        admin = Transactions(visit.cluster)
        found = await admin.producers([(partition.topic, partition.partition) for partition in blocked[:MAX_LISTED]])
        found = [producer for producer in found if producer.first_offset >= 0]
        producer_ids = {producer.producer_id for producer in found}
        names = await admin.transactional_ids(producer_ids)
        return found, names, bool(producer_ids - names.keys()) and await may_have_authorizer(visit.cluster)

    try:
        found, names, may_be_hidden = await visit.cached(
            ("held", *((partition.topic, partition.partition) for partition in blocked[:MAX_LISTED])), load
        )
    except CLUSTER_ERRORS as error:
        return [Diagnosis(f"An open transaction blocks consumers with read_committed. Failed to look it up: {error}")]
    diagnoses = []
    for partition in blocked[:MAX_LISTED]:
        here = [
            producer
            for producer in found
            if (producer.topic, producer.partition) == (partition.topic, partition.partition)
        ]
        for first in sorted(here, key=lambda producer: producer.first_offset)[:1]:
            name = names.get(first.producer_id)
            who = f"transaction {name}" if name else "a hanging transaction"
            caveat = ""
            if not name and may_be_hidden:
                caveat = " It may be live, under a transactional ID that the user is not authorized to describe."
                if not first.is_overdue(visit.cluster.env.clock.time_ms()):
                    who = "a transaction"
            link = url("transactions", "transaction", id=name) if name else url("topics", partition.topic, "producers")
            topic_partition = f"{partition.topic}-{partition.partition}"
            diagnoses.append(
                Diagnosis(
                    f"Consumers with read_committed are blocked in {topic_partition} at offset "
                    f"{first.first_offset:,}: {who} of producer {first.producer_id} is still open.{caveat}",
                    link,
                )
            )
    return diagnoses


async def _clients(visit: Visit, group: Group) -> list[Diagnosis]:
    """Report the recent errors and quota throttling of the group's clients."""
    if not (visit.controls and group.members):  # without control ports, only the client pages start request logging
        return []
    client_list: ClientList = await load_clients(visit)
    now_ms, diagnoses = visit.cluster.env.clock.time_ms(), []
    for client in client_list.clients:
        if group.id not in client.groups:
            continue
        if client.throttled_ms(now_ms):
            diagnoses.append(Diagnosis(f"{client_name(client)} is throttled by a quota.", client_url(client.identity)))
        error = client.last_error
        if error is not None and now_ms - error.last_ms < RECENT_MS:
            text = f"{client_name(client)} recently received the error {error.error}. {error.reason}"
            diagnoses.append(Diagnosis(text, client_url(client.identity)))
    return diagnoses[:MAX_LISTED]


async def _rebalances(visit: Visit, group: Group) -> list[Diagnosis]:
    """Report the causes of the group's recent rebalances."""
    ports = await visit.inspection()
    if group.coordinator not in ports.nodes:
        return []

    async def load() -> list[dict[str, object]]:
        results = await ports.ask_each("rebalances", group=group.id)
        found: list[dict[str, object]] = results.answers.get(group.coordinator, [])
        return found

    now_ms, diagnoses = visit.cluster.env.clock.time_ms(), []
    for cause in reversed(await visit.cached(("rebalances", group.id), load)):
        at_ms, reason = cause["at_ms"], cause["why"]
        assert isinstance(at_ms, int)
        diagnoses.append(Diagnosis(f"Rebalanced {duration(max(now_ms - at_ms, 0) / 1000)} ago: {reason}.", severity=""))
    return diagnoses
