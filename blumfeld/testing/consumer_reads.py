"""Use what consumers have fetched to decide how long to wait for a group, and to name records that it has skipped.

A fetch names no group. It counts for a group if its client ID has also been used for that group. Services that keep a
library's default client ID therefore look alike, and every rule here then prefers to say nothing.

Only the brokers of a `Cluster` report fetches. Nothing here fails a test if they are external or do not respond.
"""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.client.errors import ClientError
from blumfeld.control import client_activity, first_fetch
from blumfeld.control.client import ControlError
from blumfeld.control.first_fetch import FIRST_FETCH_S
from blumfeld.testing.helpers import notices
from blumfeld.testing.helpers.polling import blocked_loop_hint

if TYPE_CHECKING:
    from blumfeld.control.client import Control
    from blumfeld.control.client_activity import TopicReads
    from blumfeld.testing.connection import Connection

AUTOMATIC_COMMIT_S: Final = 6.0
"""The default `auto.commit.interval.ms` of all clients, and a second for the commit to arrive."""
BLIND_WAIT_S: Final = 7.0
"""The whole wait for a commit if the time of the fetch is unknown."""
FIRST_FETCH_ON_LOOP_S: Final = 0.3
"""The wait blocks a running event loop, so a consumer on that loop misses its heartbeats meanwhile."""
_START_AT_EARLIEST: Final = (
    'set auto.offset.reset=earliest (auto_offset_reset="earliest" in kafka-python and aiokafka), or call '
    "wait_for_assignment before producing"
)


def _controls(connection: Connection) -> list[Control]:
    brokers = () if connection.cluster is None else connection.cluster.brokers.values()
    return [broker.control for broker in brokers if broker.is_running]


def start_tracking(connection: Connection) -> None:
    """Make the brokers track fetches, unless they have logged requests from their start."""
    if connection.cluster is not None and not connection.cluster.logs_requests:
        client_activity.start_tracking(_controls(connection))


def _first_offsets(connection: Connection, topic: str) -> dict[int, int]:
    """Return the offset at which this test's records begin in each partition."""
    return connection.run(connection.offsets(topic, EARLIEST))


def automatic_commit_due_s(connection: Connection, group: str, topic: str, waited_s: float) -> float:
    """Return how much longer an automatic commit may take, after a wait of `waited_s`. It is at most 0 if none is due.

    A commit is due if a consumer of the group has fetched records recently, and is still connected.
    """
    controls = _controls(connection)
    found = client_activity.topic_reads(controls, topic, [group])
    connections = client_activity.connections(controls)
    if found is None or connections is None:
        return BLIND_WAIT_S - waited_s
    live = found.group_clients[group].intersection(each.client_id for each in connections if topic in each.reads)
    ages_s = [reads.age_s for reads in found.reads if reads.client_id in live and reads.age_s is not None]
    if found.untracked and any(topic in each.reads for each in connections):  # it may have fetched before the wait
        ages_s.append(waited_s)
    return AUTOMATIC_COMMIT_S - min(ages_s, default=AUTOMATIC_COMMIT_S)


def wait_for_first_fetch(connection: Connection, group: str, limit_s: float = FIRST_FETCH_S) -> None:
    """Wait briefly until the members of a stable group fetch all their partitions, and so know their start offsets.

    This never fails for a missing fetch, because a consumer in the calling thread cannot fetch meanwhile.
    """
    __tracebackhide__ = True
    controls = _controls(connection)
    members = client_activity.connected_members(controls) or {}
    if group not in members:
        return
    expected: Counter[tuple[str, int]] = Counter()
    with suppress(ClientError):
        expected = connection.run(first_fetch.expected_fetchers(connection.client, group, members))
    is_blocked = _is_on_running_loop(group)
    has_fetched = first_fetch.condition(members[group], expected, lambda: client_activity.connections(controls))
    if connection.poll(has_fetched, min(FIRST_FETCH_ON_LOOP_S if is_blocked else FIRST_FETCH_S, limit_s)):
        return
    if is_blocked or (blocked_loop_hint() and _is_in_this_process(controls, group)):
        notices.note(
            f"wait_for_assignment blocked the event loop, and returned before group {group} had fetched, so a consumer "
            "that starts at `latest` can miss the next record. Await `kafka.aio.wait_for_assignment` instead.",
            "blocked first fetch",
        )


def _is_on_running_loop(group: str) -> bool:
    """Return whether this thread's event loop runs a consumer of the group. Other clients than aiokafka use threads."""
    with suppress(RuntimeError):  # no event loop runs in this thread
        frames = (frame for task in asyncio.all_tasks() for frame in task.get_stack(limit=1))
        clients = (each for each in frames if each.f_globals.get("__name__", "").startswith("aiokafka."))
        return any(getattr(each.f_locals.get("self"), "group_id", None) == group for each in clients)
    return False


def _is_in_this_process(controls: Sequence[Control], group: str) -> bool:
    """Return whether this process has a client of the group, which the event loop may have to poll."""
    if sys.platform != "win32":
        from blumfeld.env.platform.posix_tree import own_ports

        with suppress(ControlError):
            clients = [each for control in controls for each in control.call("clients")]
            ports = (each["port"] for each in clients if each["open"] and group in each["groups"])
            return not own_ports().isdisjoint(ports)
    return sys.platform == "win32"  # the holder of a socket is unknown there


def note_if_never_fetched(connection: Connection, group: str, topic: str, ends: Mapping[int, int]) -> None:
    """Add a note if a group that has committed `ends` started there, and has fetched none of this test's records."""
    cluster = connection.cluster
    if cluster is None or not cluster.logs_requests or cluster.restarted or not cluster.is_serving:
        return
    found = client_activity.topic_reads(_controls(connection), topic, [group])
    if found is None:
        return
    own = [reads for reads in found.reads if reads.client_id in found.group_clients[group]]
    jumps = [reads for reads in own if reads.latest_offset >= ends.get(reads.partition, 0) > max(reads.end_offset, 0)]
    if not jumps:
        return
    starts = _first_offsets(connection, topic)
    fetched_ends = [*found.untracked.items(), *((reads.partition, reads.end_offset) for reads in own)]
    may_have_fetched = any(end > starts.get(partition, 0) for partition, end in fetched_ends)
    if not may_have_fetched and any(reads.latest_offset > starts[reads.partition] for reads in jumps):
        notices.note(
            f"assert_consumed passed, but group {group} only committed the end offset of {topic} and never fetched "
            f"the records. Its consumer started after them: {_START_AT_EARLIEST}",
            "committed without a fetch",
        )


def describe_late_starts(connection: Connection, topic: str, groups: Sequence[str]) -> Iterator[str]:
    """Yield a line for each consumer that started at the end of a topic and so missed records of this test."""
    found = client_activity.topic_reads(_controls(connection), topic, groups)
    if found is None or not any(reads.skipped for reads in found.reads):
        return
    missed: dict[str, list[str]] = {}
    for client_id, partition, start, end in _missed_ranges(found, _first_offsets(connection, topic)):
        offsets = f"offset {start}" if end - start == 1 else f"offsets {start} to {end - 1}"
        missed.setdefault(client_id, []).append(f"{offsets} of {topic}-{partition}")
    for client_id, ranges in missed.items():
        yield f"consumer {client_id} started at the end of {topic} and missed {', '.join(ranges)}: {_START_AT_EARLIEST}"


def _missed_ranges(found: TopicReads, starts: Mapping[int, int]) -> Iterator[tuple[str, int, int, int]]:
    """Yield (client ID, partition, start, end) for the skipped offsets that no other member has read."""
    for reads in found.reads:
        if reads.skipped is None:
            continue
        partition, end = reads.partition, reads.skipped[1]
        start = max(reads.skipped[0], starts.get(partition, 0), found.untracked.get(partition, 0))
        members = {name for names in found.group_clients.values() if reads.client_id in names for name in names}
        # A consumer without a group may continue from an offset that any other consumer has stored elsewhere.
        others = (
            other
            for other in found.reads
            if other is not reads and other.partition == partition and (other.client_id in members or not members)
        )
        if start < end and not any(other.first_offset < end and start < other.end_offset for other in others):
            yield reads.client_id, partition, start, end
