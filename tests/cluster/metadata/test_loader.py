"""MetadataLoader turns committed batches into published images."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pytest

from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.cluster.metadata.loader import MetadataLoader
from blumfeld.cluster.raft.listener import CommittedBatch, OffsetAndEpoch
from blumfeld.protocol.messages.metadata_log import (
    AbortTransactionRecord,
    BeginTransactionRecord,
    EndTransactionRecord,
    FeatureLevelRecord,
    TopicRecord,
    encode_metadata_record,
)
from blumfeld.protocol.schema import Record


class LoaderHarness:
    """A loader with a recording publisher and an append-only log."""

    def __init__(self) -> None:
        self.faults: list[str] = []
        self.loader = MetadataLoader(self.faults.append)
        self.published: list[tuple[MetadataDelta, MetadataImage]] = []
        self.loader.add_publisher(lambda delta, image: self.published.append((delta, image)))
        self._next = 0

    def batch(self, *records: Record) -> CommittedBatch:
        base = self._next
        self._next += max(len(records), 1)
        framed = [encode_metadata_record(record, 0) for record in records]
        return CommittedBatch(base, self._next - 1, 1, 0, framed, sum(map(len, framed)))

    def commit(self, *records: Record) -> None:
        self.loader.on_commit([self.batch(*records)])

    @property
    def topics(self) -> set[str]:
        return set(self.loader.image.topics.ids)


def topic(name: str) -> TopicRecord:
    return TopicRecord(name=name, topic_id=name.encode().ljust(16, b"."))


@pytest.fixture
def harness() -> LoaderHarness:
    return LoaderHarness()


def test_each_commit_is_published_once_with_the_offset_of_its_last_record(harness: LoaderHarness) -> None:
    harness.loader.on_commit([harness.batch(topic("a"), topic("b")), harness.batch(topic("c"))])
    assert harness.topics == {"a", "b", "c"}
    assert [image.offset for _, image in harness.published] == [2]
    assert harness.published[0][0].image.offset == -1


def test_a_batch_without_records_moves_the_offset(harness: LoaderHarness) -> None:
    harness.commit()
    assert harness.loader.image.offset == 0


def test_locally_computed_deltas_are_reused_until_the_log_diverges(harness: LoaderHarness) -> None:
    image, batches = harness.loader.image, []
    for name in "abcd":
        delta = MetadataDelta(image).replay_all([topic(name)])
        batches.append(harness.batch(topic(name.upper())))  # upper case shows that the batch was decoded
        image = delta.apply(batches[-1].last_offset, 1)
        harness.loader.add_precomputed(delta, image)
    harness.loader.on_commit(batches[:2])
    assert [set(image.topics.ids) for _, image in harness.published] == [{"a"}, {"a", "b"}]
    harness.loader.on_commit([batches[2]._replace(epoch=2)])  # written by another controller
    assert harness.topics == {"a", "b", "C"}
    harness.loader.on_commit(batches[3:])
    assert harness.topics == {"a", "b", "C", "D"}, "the last delta was based on a batch that never committed"
    assert [image.offset for _, image in harness.published] == [0, 1, 2, 3]


def test_a_metadata_transaction_is_published_at_its_end(harness: LoaderHarness) -> None:
    harness.commit(BeginTransactionRecord(), topic("a"))
    harness.commit(topic("b"))
    assert harness.topics == set()
    assert not harness.published
    harness.commit(EndTransactionRecord())
    assert harness.topics == {"a", "b"}
    assert len(harness.published) == 1


def test_aborted_metadata_transaction_is_discarded(harness: LoaderHarness) -> None:
    harness.commit(BeginTransactionRecord(), topic("a"))
    harness.commit(AbortTransactionRecord(reason="changed its mind"))
    harness.commit(topic("b"))
    assert harness.topics == {"b"}


def test_a_record_that_cannot_be_replayed_stops_the_node(harness: LoaderHarness) -> None:
    harness.loader.on_commit([CommittedBatch(0, 0, 1, 0, [b"\x01\xff\xff\x03\x00"], 5)])
    assert "offset 0" in harness.faults[0]
    harness.commit(topic("a"))
    assert not harness.published


def test_late_publisher_receives_the_full_image_first(harness: LoaderHarness) -> None:
    harness.commit(topic("a"))
    late: list[MetadataDelta] = []
    harness.loader.add_publisher(lambda delta, image: late.append(delta))
    assert late[0].topics is not None
    assert len(late[0].topics.changed) == 1


def test_snapshot_replaces_the_image(harness: LoaderHarness) -> None:
    class Snapshot:
        id = OffsetAndEpoch(50, 3)
        last_contained_log_timestamp = 0

        def batches(self) -> Iterator[Sequence[bytes]]:
            yield [encode_metadata_record(FeatureLevelRecord(name="metadata.version", feature_level=25), 0)]
            yield [encode_metadata_record(topic("new"), 0)]

    harness.commit(topic("old"))
    harness.loader.on_load_snapshot(Snapshot())
    assert harness.topics == {"new"}
    delta, image = harness.published[-1]
    assert (image.offset, image.epoch) == (49, 3)
    assert delta.topics is not None
    assert len(delta.topics.deleted) == 1
    assert len(delta.topics.changed) == 1


@pytest.mark.parametrize(
    ("name", "level", "fix"),
    [
        ("metadata.version", 34, "downgrade --feature metadata.version=33"),
        ("metadata.version", 14, "upgrade --feature metadata.version=17"),
        ("share.version", 3, "downgrade --feature share.version=2"),
        ("future.version", 1, "downgrade --feature future.version=0"),
    ],
)
def test_unsupported_feature_level_stops_the_node_and_names_the_nearest_supported_level(
    harness: LoaderHarness, name: str, level: int, fix: str
) -> None:
    harness.loader = MetadataLoader(harness.faults.append, SUPPORTED_FEATURES)
    harness.commit(FeatureLevelRecord(name="metadata.version", feature_level=25))
    harness.commit(FeatureLevelRecord(name="transaction.version", feature_level=0))
    assert harness.faults == []
    harness.commit(FeatureLevelRecord(name=name, feature_level=level))
    assert len(harness.faults) == 1
    assert f"{name} at level {level}" in harness.faults[0]
    assert f"`kafka-features.sh --bootstrap-server HOST:PORT {fix}`" in harness.faults[0]
