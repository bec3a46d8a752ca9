"""A group's stored configs apply within the broker's current bounds."""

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
        metadata.warn_of_capped_configs([GROUP], image)
        assert (bound in caplog.text) == (expected != stored)


def test_share_partitions_use_the_capped_values():
    stored = {
        "share.delivery.count.limit": "20",
        "share.partition.max.record.locks": "9000",
        "share.record.lock.duration.ms": "1000",
    }
    expected = ShareGroupLimits(max_deliveries=10, max_in_flight=4_000, lock_duration_ms=15_000)
    assert ShareGroupLimits.of(Config([]), stored) == expected
