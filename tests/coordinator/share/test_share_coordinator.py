"""The share coordinator and the persister of one broker, with several topics and state partitions."""

from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.coordinator.share.persister import SharePersister
from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.internal_topics import SHARES_TOPIC
from blumfeld.protocol.messages.metadata_log import RemoveTopicRecord
from tests.cluster.fake_cluster import FakeCluster


async def test_every_share_partition_keeps_its_start_offset_until_its_topic_is_deleted():
    world = FakeCluster(1)
    world.create_topic([1], name=SHARES_TOPIC, partitions=2)
    kept, *deleted = (world.create_topic([1], name=name, partitions=2) for name in "abc")
    keys = [ShareKey("g", topic_id, index) for topic_id in (kept, *deleted) for index in (0, 1)]
    starts = {key: 10 + number for number, key in enumerate(keys)}
    broker = world[1].broker
    coordinator = ShareCoordinator(broker.env, broker.static_config, broker.replicas, None)
    persister = SharePersister(broker.env, broker.static_config, broker.replicas, coordinator, "PLAINTEXT")
    assert coordinator.runtime.led_partitions == [0, 1]

    await persister.initialize(starts, state_epoch=1)
    assert {key: found.start_offset for key, found in (await persister.summarize(keys)).items()} == starts

    delta = MetadataDelta(world.image).replay_all([RemoveTopicRecord(topic_id=topic_id) for topic_id in deleted])
    coordinator.apply(delta, world.image)
    assert {key.topic_id for machine, _ in coordinator.runtime.machines() for key in machine.states} == {kept}
    await coordinator.stop()
