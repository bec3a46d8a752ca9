"""The metadata hash of a group depends on all of its topics and racks, but not on their order."""

import pytest

from blumfeld.coordinator.group.modern.metadata import TopicHashes
from tests.coordinator.group.harness import FakeTopics


def metadata_hash(names=("a", "b"), racks=("xy", "xy"), first_id=1):
    """Return the hash of topics with two partitions. Each letter in `racks` is the rack of a replica."""
    topics = FakeTopics(a=2, b=2)
    topics.topics["a"] = topics.topics["a"]._replace(id=first_id.to_bytes(16))
    topics.racks = lambda topic_id: iter(racks)
    return TopicHashes(topics).of_topics(names)


@pytest.mark.parametrize(
    "change", [{"names": ["b", "a"]}, {"names": ["0", "a", "b"]}, {"racks": ["xy", "yx"]}], ids=str
)
def test_order_and_missing_topics_do_not_change_the_hash(change):
    assert metadata_hash(**change) == metadata_hash()


@pytest.mark.parametrize("change", [{"names": ["a"]}, {"racks": ["xy", "xz"]}, {"first_id": 9}], ids=str)
def test_any_topic_or_rack_changes_the_hash(change):
    assert metadata_hash(**change) != metadata_hash()


def test_all_changed_topics_are_hashed_again():
    topics = FakeTopics(a=1, b=1)
    hashes = TopicHashes(topics)
    hashes.of_topics(["a", "b"])
    topics.put("a", 2)
    topics.put("b", 3)
    hashes.invalidate(["a", "b"])
    assert hashes.of_topics(["a", "b"]) == TopicHashes(topics).of_topics(["a", "b"])
