"""The cluster as groups see it: their configs within the broker's current bounds, and the racks of replicas."""

from types import SimpleNamespace

import pytest

from blumfeld.broker.share.limits import ShareGroupLimits
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType, ConfigsImage
from blumfeld.config.kafka_config import Config
from blumfeld.coordinator.group.cluster_metadata import ImageMetadata
from tests.config.limits import BESIDE, DEFAULTS, ORDERS

GROUP = ConfigResource(ConfigResourceType.GROUP, "workers")
BOUNDED = [
    *((order.large, order.small, max) for order in ORDERS["group"] if order.small in DEFAULTS),
    *((order.small, order.large, min) for order in ORDERS["group"] if order.large in DEFAULTS),
]


@pytest.mark.parametrize(("name", "bound", "cap"), BOUNDED)
def test_config_is_capped_with_a_warning_and_stays_stored(name, bound, cap, caplog):
    for step in BESIDE:
        stored = DEFAULTS[bound] + step
        expected = cap(stored, DEFAULTS[bound])
        image = SimpleNamespace(configs=ConfigsImage({GROUP: {name: str(stored)}}))
        metadata = ImageMetadata(SimpleNamespace(image=image), Config([]))
        assert metadata.configs(GROUP.name) == {name: str(expected)}
        assert image.configs.of(GROUP) == {name: str(stored)}

        caplog.clear()
        metadata.warn_of_capped_configs([ConfigResource(ConfigResourceType.TOPIC, "orders"), GROUP], image)
        assert (bound in caplog.text) == (expected != stored)


def test_share_partitions_use_the_capped_values():
    stored = {
        "share.delivery.count.limit": "20",
        "share.partition.max.record.locks": "9000",
        "share.record.lock.duration.ms": "1000",
    }
    expected = ShareGroupLimits(max_deliveries=10, max_in_flight=4_000, lock_duration_ms=15_000)
    assert ShareGroupLimits.of(Config([]), stored) == expected


@pytest.mark.parametrize("kind", ["consumer", "share", "streams"])
@pytest.mark.parametrize(("stored", "applied"), [(9_999, 9_999), (10_000, 5_000), (15_000, 5_000), (20_000, 5_000)])
def test_heartbeat_interval_stays_below_a_capped_session_timeout(kind, stored, applied, caplog):
    session, heartbeat = f"{kind}.session.timeout.ms", f"{kind}.heartbeat.interval.ms"
    lowered = {f"group.{kind}.{bound}session.timeout.ms": "10000" for bound in ("min.", "", "max.")}
    config = SimpleNamespace(int=lambda name: int(lowered.get(name, Config([]).int(name))))
    image = SimpleNamespace(configs=ConfigsImage({GROUP: {session: "60000", heartbeat: str(stored)}}))
    metadata = ImageMetadata(SimpleNamespace(image=image), config)
    assert metadata.configs(GROUP.name) == {session: "10000", heartbeat: str(applied)}

    metadata.warn_of_capped_configs([GROUP], image)
    assert (f"{heartbeat}={stored}, but gets {applied}" in caplog.text) == (applied != stored)


def test_each_partition_has_the_racks_of_its_replicas():
    brokers = {n: SimpleNamespace(id=n, rack=rack) for n, rack in enumerate([None, "north", "south"])}
    topic = SimpleNamespace(partitions={0: SimpleNamespace(replicas=[0, 1]), 1: SimpleNamespace(replicas=[2, 1])})
    image = SimpleNamespace(cluster=SimpleNamespace(brokers=brokers), topics=SimpleNamespace(get_by_id=lambda _: topic))
    metadata = ImageMetadata(SimpleNamespace(image=image), Config([]))
    assert list(metadata.racks(bytes(16))) == [["north"], ["south", "north"]]
