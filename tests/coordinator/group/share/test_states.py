"""A change to the share state of some topics leaves the other topics as they are."""

import pytest

from blumfeld.coordinator.group.share import records, states
from blumfeld.coordinator.group.share.group import ShareGroup, StatePartitionMetadata, StateTopic


def topics(letters):
    return {name.encode() * 16: StateTopic(name, frozenset({1, 8})) for name in letters}


def names(letters):
    return {topic_id: topic.name for topic_id, topic in topics(letters).items()}


def metadata(initializing, initialized, deleting):
    return StatePartitionMetadata(topics(initializing), topics(initialized), names(deleting))


BEFORE = metadata("abc", "ijk", "xyz")


@pytest.mark.parametrize(
    ("change", "argument", "expected"),
    [
        (states.mark_initializing, topics("dy"), metadata("abcdy", "ijk", "xz")),
        (states.mark_initialized, topics("ab"), metadata("c", "abijk", "xyz")),
        (states.mark_deleting, names("bj"), metadata("ac", "ik", "bjxyz")),
        (states.remove_topics, names("bjy"), metadata("ac", "ik", "xz")),
    ],
)
def test_only_the_given_topics_change(change, argument, expected):
    assert change(BEFORE, argument) == expected


def test_record_has_all_topics_with_sorted_partitions():
    group, record = ShareGroup("g"), records.states("g", BEFORE)
    group.replay(record)
    assert group.states == BEFORE
    assert record.value.initialized_topics[0].partitions == [1, 8]
