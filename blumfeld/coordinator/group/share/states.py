"""Pure functions that move a share group's partitions between initializing, initialized and deleting.

The share coordinator stores the share state itself. The group writes its intent before it calls the share coordinator,
so that the next group coordinator can finish the operation after a failover.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.share.group import States, StateTopic, StateTopics

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.metadata import Metadata


def missing(states: States, names: Iterable[str], metadata: Metadata) -> dict[bytes, StateTopic]:
    """Return the partitions of the given topics that are neither initialized nor initializing."""
    found = {}
    for name in names:
        topic = metadata.topic(name)
        if topic is None:
            continue
        begun, beginning = _of(states.begun, topic.id), _of(states.beginning, topic.id)
        if max(len(begun), len(beginning)) < topic.partition_count:
            new = frozenset(range(topic.partition_count)) - begun - beginning
            if new:
                found[topic.id] = StateTopic(name, new)
    return found


def never_begun(states: States) -> StateTopics:
    """Return the initializing partitions that have no state yet, excluding those with an unfinished offset reset."""
    return _without(states.beginning, states.begun)


def to_begin(states: States, topics: StateTopics) -> States:
    """Mark partitions as initializing, and cancel any pending deletion of their topics."""
    ending = {topic_id: name for topic_id, name in states.ending.items() if topic_id not in topics}
    return states._replace(beginning=_with(states.beginning, topics), ending=ending)


def begun(states: States, topics: StateTopics) -> States:
    """Mark partitions as initialized."""
    return states._replace(beginning=_without(states.beginning, topics), begun=_with(states.begun, topics))


def to_end(states: States, topics: Mapping[bytes, str]) -> States:
    """Mark topics as deleting."""
    return States(
        {topic_id: topic for topic_id, topic in states.beginning.items() if topic_id not in topics},
        {topic_id: topic for topic_id, topic in states.begun.items() if topic_id not in topics},
        {**states.ending, **topics},
    )


def ended(states: States, topic_ids: Collection[bytes]) -> States:
    """Remove topics whose share state was deleted or that no longer exist."""
    return States(
        {topic_id: topic for topic_id, topic in states.beginning.items() if topic_id not in topic_ids},
        {topic_id: topic for topic_id, topic in states.begun.items() if topic_id not in topic_ids},
        {topic_id: name for topic_id, name in states.ending.items() if topic_id not in topic_ids},
    )


def _of(topics: StateTopics, topic_id: bytes) -> frozenset[int]:
    topic = topics.get(topic_id)
    return frozenset() if topic is None else topic.partitions


def _with(topics: StateTopics, more: StateTopics) -> dict[bytes, StateTopic]:
    return {**topics, **{i: StateTopic(topic.name, _of(topics, i) | topic.partitions) for i, topic in more.items()}}


def _without(topics: StateTopics, less: StateTopics) -> dict[bytes, StateTopic]:
    left = {i: StateTopic(topic.name, topic.partitions - _of(less, i)) for i, topic in topics.items()}
    return {i: topic for i, topic in left.items() if topic.partitions}
