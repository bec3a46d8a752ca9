"""Replaying the records of any metadata image reproduces that image."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from blumfeld.cluster.metadata.cluster import BrokerRegistration, ControllerRegistration, Endpoint, VersionRange
from blumfeld.cluster.metadata.delta import MetadataDelta, difference
from blumfeld.cluster.metadata.features import default_levels
from blumfeld.cluster.metadata.image import EMPTY_IMAGE, MetadataImage
from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.protocol.messages.metadata_log import (
    AccessControlEntryRecord,
    ClearElrRecord,
    ClientQuotaRecord,
    ConfigRecord,
    DelegationTokenRecord,
    FeatureLevelRecord,
    PartitionChangeRecord,
    ProducerIdsRecord,
    RegisterBrokerRecord,
    RegisterControllerRecord,
    RemoveTopicRecord,
    TopicRecord,
    UserScramCredentialRecord,
    ZkMigrationStateRecord,
    decode_metadata_record,
)
from blumfeld.protocol.schema import Record
from tests.cluster.controller.harness import Controller, uuid
from tests.cluster.metadata.records import partition_record

names = st.sampled_from(["orders", "users", "clicks"])
small = st.integers(0, 5)
uuids = st.integers(1, 6).map(uuid)
texts = st.text(max_size=8)

independent_records = st.one_of(
    st.builds(
        RegisterBrokerRecord,
        broker_id=small,
        incarnation_id=uuids,
        broker_epoch=st.integers(0, 2**40),
        end_points=st.lists(
            st.builds(
                RegisterBrokerRecord.Endpoint,
                name=st.just("PLAINTEXT"),
                host=texts,
                port=st.integers(0, 65535),
                security_protocol=small,
            ),
            max_size=1,
        ),
        features=st.lists(
            st.builds(
                RegisterBrokerRecord.Feature,
                name=st.just("metadata.version"),
                min_supported_version=small,
                max_supported_version=small,
            ),
            max_size=1,
        ),
        rack=st.none() | texts,
        fenced=st.booleans(),
        in_controlled_shutdown=st.booleans(),
        log_dirs=st.lists(uuids, max_size=2, unique=True),
        cordoned_log_dirs=st.none() | st.lists(uuids, max_size=2, unique=True),
    ),
    st.builds(
        RegisterControllerRecord,
        controller_id=small,
        incarnation_id=uuids,
        zk_migration_ready=st.booleans(),
        end_points=st.just([]),
        features=st.just([]),
    ),
    st.builds(
        ConfigRecord, resource_type=st.sampled_from([2, 4, 16, 32]), resource_name=names, name=texts, value=texts
    ),
    st.builds(
        ConfigRecord, resource_type=st.sampled_from([2, 4]), resource_name=names, name=texts, value=st.none() | texts
    ),
    st.builds(FeatureLevelRecord, name=st.sampled_from(["metadata.version", "group.version"]), feature_level=small),
    st.builds(ProducerIdsRecord, broker_id=small, next_producer_id=st.integers(0, 2**60)),
    st.builds(ZkMigrationStateRecord, zk_migration_state=small),
    st.builds(
        ClientQuotaRecord,
        entity=st.lists(
            st.builds(
                ClientQuotaRecord.Entity, entity_type=st.sampled_from(["user", "ip"]), entity_name=st.none() | texts
            ),
            max_size=2,
            unique_by=lambda entity: entity.entity_type,
        ),
        key=names,
        value=st.floats(0, 1e9),
        remove=st.booleans(),
    ),
    st.builds(
        UserScramCredentialRecord,
        name=names,
        mechanism=small,
        salt=st.binary(max_size=4),
        stored_key=st.binary(max_size=4),
        server_key=st.binary(max_size=4),
        iterations=small,
    ),
    st.builds(
        AccessControlEntryRecord,
        id=uuids,
        resource_type=small,
        resource_name=texts,
        pattern_type=small,
        principal=texts,
        host=texts,
        operation=small,
        permission_type=small,
    ),
    st.builds(
        DelegationTokenRecord,
        owner=texts,
        requester=texts,
        renewers=st.lists(texts, max_size=2),
        issue_timestamp=small,
        max_timestamp=small,
        expiration_timestamp=small,
        token_id=names,
    ),
)


def replayed(records: list[Record]) -> MetadataImage:
    """Encode, decode and replay records, as loading a snapshot does."""
    delta = MetadataDelta(EMPTY_IMAGE)
    for record in records:
        delta.replay(decode_metadata_record(encode_record(record, 30)))
    return delta.apply(len(records) - 1, 1)


def check_round_trip(image: MetadataImage) -> None:
    again = replayed(list(image.to_records()))
    assert again[2:] == image[2:]  # all but the offset and the epoch
    assert list(again.to_records()) == list(image.to_records())


@given(records=st.lists(independent_records, max_size=20))
def test_image_round_trips_through_its_records(records: list[Record]) -> None:
    image = replayed(records)
    check_round_trip(image)


@pytest.mark.slow
@given(data=st.data())
@settings(max_examples=60, deadline=None)
def test_image_round_trips_after_random_cluster_operations(data: st.DataObject) -> None:
    controller = Controller(levels=default_levels(data.draw(st.sampled_from([25, 30, 33])))).with_brokers(1, 2, 3)
    for _ in range(data.draw(st.integers(1, 25))):
        before = controller.image
        apply_random_operation(controller, data)
        check_round_trip(controller.image)
        if controller.image is not before:
            check_difference(before, controller.image)


def apply_random_operation(controller: Controller, data: st.DataObject) -> None:
    """Apply one random operation to the cluster."""
    topics = sorted(controller.image.topics.ids)
    action = data.draw(st.sampled_from(["create", "delete", "fence", "unfence", "isr", "config", "leave", "return"]))
    broker = data.draw(st.integers(1, 3))
    if action == "create":
        controller.create(data.draw(names), data.draw(st.integers(1, 3)), data.draw(st.integers(1, 3)))
    elif action == "delete" and topics:
        controller.append([RemoveTopicRecord(topic_id=controller.topic_id(data.draw(st.sampled_from(topics))))])
    elif action == "fence":
        controller.heartbeat(broker, want_fence=True)
    elif action == "unfence":
        controller.heartbeat(broker)
    elif action == "leave":
        controller.heartbeat(broker, want_shut_down=True)
    elif action == "return":
        controller.sessions.remove(broker)
        controller.register(broker, incarnation=uuid(data.draw(st.integers(10, 99))))
    elif action == "isr" and topics:
        name = data.draw(st.sampled_from(topics))
        partition = controller.partition(name)
        isr = data.draw(st.lists(st.sampled_from(partition.replicas), min_size=1, unique=True))
        controller.alter_isr(name, isr)
    elif action == "config":
        resource = data.draw(names)
        controller.append(
            [ConfigRecord(resource_type=2, resource_name=resource, name="a", value=data.draw(st.none() | texts))]
        )


def check_difference(old: MetadataImage, new: MetadataImage) -> None:
    """Check that the delta between two images transforms one into the other, in both directions."""
    assert difference(old, new).apply(new.offset, new.epoch) == new
    assert difference(new, old).apply(old.offset, old.epoch) == old
    nothing = difference(new, new)
    assert nothing.topics is None
    assert nothing.cluster is None
    assert nothing.configs is None


def test_snapshot_keeps_eligible_leader_replicas() -> None:
    records: list[Record] = [
        FeatureLevelRecord(name="metadata.version", feature_level=25),
        TopicRecord(name="orders", topic_id=uuid(1)),
        partition_record(uuid(1), 0, [1, 2]),
        PartitionChangeRecord(partition_id=0, topic_id=uuid(1), eligible_leader_replicas=[2], last_known_elr=[1]),
    ]
    image = replayed(records)
    partition = image.topics.partition(uuid(1), 0)
    assert partition is not None
    assert (partition.elr, partition.last_known_elr) == ((2,), (1,))
    check_round_trip(image)


def numbered_image(*numbers: int) -> MetadataImage:
    """Return an image with a broker, a controller, a topic and a quota entity per number. Each has two of its parts."""
    records: list[Record] = [FeatureLevelRecord(name=f"feature-{n}", feature_level=n) for n in numbers]
    for n in numbers:
        listeners = {"A": Endpoint("A", "inside", n), "B": Endpoint("B", "outside", n)}
        features = {"a": VersionRange(0, n), "b": VersionRange(1, n)}
        broker = BrokerRegistration(n, n, uuid(n), listeners, features, None, False, False, (uuid(n),), None)
        controller = ControllerRegistration(n, uuid(n), listeners, features, False)
        assert BrokerRegistration.from_record(broker.to_record()) == broker
        assert ControllerRegistration.from_record(controller.to_record()) == controller
        records += [broker.to_record(), controller.to_record(), TopicRecord(name=f"topic-{n}", topic_id=uuid(n))]
        entity = [ClientQuotaRecord.Entity(entity_type=kind, entity_name=str(n)) for kind in ("user", "client-id")]
        for index, key in enumerate("ab"):
            records += [
                partition_record(uuid(n), index, [n, 9], isr=[n], eligible_leader_replicas=[9]),
                ConfigRecord(resource_type=2, resource_name=f"topic-{n}", name=key, value=str(index)),
                ClientQuotaRecord(entity=entity, key=key, value=n + index, remove=False),
            ]
    return replayed(records)


def test_a_snapshot_keeps_every_part_of_every_entity() -> None:
    check_round_trip(numbered_image(1, 2))


def test_the_difference_of_two_images_has_every_addition_and_removal() -> None:
    check_difference(numbered_image(1, 2, 3), numbered_image(1, 4, 5))


def test_clearing_all_elrs_continues_after_a_deleted_topic() -> None:
    delta = MetadataDelta(numbered_image(1, 2, 3))
    image = delta.replay_all([RemoveTopicRecord(topic_id=uuid(1)), ClearElrRecord(topic_name="")]).apply(99, 1)
    elrs = {topic.name: [p.elr for p in topic.partitions.values()] for topic in image.topics.by_id.values()}
    assert elrs == {"topic-2": [(), ()], "topic-3": [(), ()]}
