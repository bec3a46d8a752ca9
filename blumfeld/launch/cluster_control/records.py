"""Remove the records of all topics from all brokers, while consumers keep running.

Invariant: nothing is removed until `keep` is valid and the end offset of every partition is known and replicated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from blumfeld.control.node import BadRequest
from blumfeld.env.unpatched import real_time, sleep
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS
from blumfeld.registry import SCHEMAS_TOPIC

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.control.client import Control

REPLICATION_WAIT_S: Final = 5.0
POLL_S: Final = 0.01
MAX_NAMES: Final = 10


def remove(nodes: Sequence[Control], keep: Sequence[Any]) -> None:
    """Remove all records, except those of compacted and internal topics and of `keep`. Raises `BadRequest`."""
    if not all(isinstance(name, str) for name in keep):
        raise BadRequest(f"records/remove: keep must be a list of topic names, got {keep!r:.200}")
    ends: dict[tuple[str, int], int] = {}
    deadline_s = real_time.monotonic() + REPLICATION_WAIT_S
    while True:
        reports = {node: node.call("state/end-offsets") for node in nodes}
        topics = _without_kept([topic for report in reports.values() for topic in report], keep)
        if not (pending := _update_ends(ends, topics)):
            break
        if real_time.monotonic() > deadline_s:
            raise BadRequest(
                f"no records were removed, because these partitions had no leader, or had unreplicated records, for "
                f"{REPLICATION_WAIT_S:g} s: {_list(pending)}. End link and disk faults with POST /cluster-faults/remove"
            )
        sleep(POLL_S)
    offsets: dict[str, list[int]] = {}
    for (topic_id, _), end in sorted(ends.items()):
        offsets.setdefault(topic_id, []).append(end)
    brokers = [node for node in nodes if reports[node]]
    if failures := [failure for node in brokers for failure in node.call("state/remove-records", offsets=offsets)]:
        raise BadRequest(f"some records were not removed ({_list(failures)}): check the disks, and repeat the request")


def _without_kept(topics: list[dict[str, Any]], keep: Sequence[str]) -> list[dict[str, Any]]:
    if unknown := sorted(set(keep) - {topic["name"] for topic in topics}):
        raise BadRequest(
            f"no records were removed, because keep names unknown topics: {_list(unknown)}. Correct the names, or "
            "create the topics first"
        )
    kept = {*keep, *INTERNAL_TOPICS, SCHEMAS_TOPIC}
    return [topic for topic in topics if topic["name"] not in kept]


def _update_ends(ends: dict[tuple[str, int], int], topics: list[dict[str, Any]]) -> list[str]:
    """Add the leaders' log end offsets to `ends`, and return the partitions that are not yet replicated up to them.

    A record with `acks=1` can lie above the high watermark. An end never rises, so a busy producer causes no delay.
    """
    pending = {(each["id"], index): f"{each['name']}-{index}" for each in topics for index in range(each["partitions"])}
    for topic in topics:
        for index, high_watermark, log_end in topic["led"]:
            key = topic["id"], index
            ends[key] = min(log_end, ends.get(key, log_end))
            if ends[key] <= high_watermark:
                pending.pop(key, None)
    return sorted(pending.values())


def _list(names: Sequence[str]) -> str:
    return ", ".join(names[:MAX_NAMES]) + (", ..." if len(names) > MAX_NAMES else "")
