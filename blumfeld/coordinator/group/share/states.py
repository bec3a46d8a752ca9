"""Pure functions that track whether each partition's share state is initializing, initialized or being deleted.

The share coordinator stores the share state itself. The group coordinator records the intended change before it calls
the share coordinator, so that the next group coordinator can finish the operation after a failover.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.share.group import StatePartitionMetadata, StateTopic, StateTopics

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.metadata import Metadata


def missing(states: StatePartitionMetadata, names: Iterable[str], metadata: Metadata) -> dict[bytes, StateTopic]:
    """Return the partitions of the given topics whose share state is neither initialized nor being initialized."""
    result = {}
    for name in names:
        topic = metadata.topic(name)
        if topic is None:
            continue
        initialized, initializing = _of(states.initialized, topic.id), _of(states.initializing, topic.id)
        if max(len(initialized), len(initializing)) < topic.partition_count:
            new = frozenset(range(topic.partition_count)) - initialized - initializing
            if new:
                result[topic.id] = StateTopic(name, new)
    return result


def never_initialized(states: StatePartitionMetadata) -> StateTopics:
    """Return the partitions whose share state is being initialized for the first time.

    Partitions that are being initialized again because of an offset reset are excluded.
    """
    return _without(states.initializing, states.initialized)


def mark_initializing(states: StatePartitionMetadata, topics: StateTopics) -> StatePartitionMetadata:
    """Mark the share state of the given partitions as being initialized.

    Any pending deletion of their topics' share state is cancelled.
    """
    deleting = {topic_id: name for topic_id, name in states.deleting.items() if topic_id not in topics}
    return states._replace(initializing=_with(states.initializing, topics), deleting=deleting)


def mark_initialized(states: StatePartitionMetadata, topics: StateTopics) -> StatePartitionMetadata:
    """Return a copy of the metadata that marks the share state of the given partitions as initialized."""
    return states._replace(
        initializing=_without(states.initializing, topics), initialized=_with(states.initialized, topics)
    )


def mark_deleting(states: StatePartitionMetadata, topics: Mapping[bytes, str]) -> StatePartitionMetadata:
    """Return a copy of the metadata that marks the share state of the given topics as being deleted."""
    return StatePartitionMetadata(
        {topic_id: topic for topic_id, topic in states.initializing.items() if topic_id not in topics},
        {topic_id: topic for topic_id, topic in states.initialized.items() if topic_id not in topics},
        {**states.deleting, **topics},
    )


def remove_topics(states: StatePartitionMetadata, topic_ids: Collection[bytes]) -> StatePartitionMetadata:
    """Return a copy of a share group's state partition metadata without the given topics."""
    return StatePartitionMetadata(
        {topic_id: topic for topic_id, topic in states.initializing.items() if topic_id not in topic_ids},
        {topic_id: topic for topic_id, topic in states.initialized.items() if topic_id not in topic_ids},
        {topic_id: name for topic_id, name in states.deleting.items() if topic_id not in topic_ids},
    )


def _of(topics: StateTopics, topic_id: bytes) -> frozenset[int]:
    topic = topics.get(topic_id)
    return frozenset() if topic is None else topic.partitions


def _with(topics: StateTopics, added: StateTopics) -> dict[bytes, StateTopic]:
    return {**topics, **{i: StateTopic(topic.name, _of(topics, i) | topic.partitions) for i, topic in added.items()}}


def _without(topics: StateTopics, removed: StateTopics) -> dict[bytes, StateTopic]:
    remaining = {i: StateTopic(topic.name, topic.partitions - _of(removed, i)) for i, topic in topics.items()}
    return {i: topic for i, topic in remaining.items() if topic.partitions}
