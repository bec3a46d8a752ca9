"""A saved clone loads although its topics' current configs would reject its records."""

from unittest.mock import AsyncMock

import pytest

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.errors import ClientError, RequestFailed
from blumfeld.launch.seed.export import as_fields, export_seed
from blumfeld.launch.seed.seed_file import apply_seed, read_seed
from blumfeld.protocol.errors import ErrorCode
from tests.helpers.simulated_kafka import simulated_kafka

MIB = 1 << 20
FIRST_CONFIG = {"max.message.bytes": 4 * MIB, "retention.ms": -1, "message.timestamp.after.max.ms": 2**62}
LATER_CHANGES = {
    "compaction": ({"cleanup.policy": "compact", "retention.ms": "1"}, {"value": "v", "timestamp": 5}),
    "compaction and deletion": ({"cleanup.policy": "compact,delete"}, {"value": "v"}),
    "size": ({"max.message.bytes": "1000"}, {"value": "v" * 990}),
    "size of headers": ({"max.message.bytes": "1000"}, {"value": "v", "headers": {"é" * 300: "v" * 400}}),
    "default size": ({"max.message.bytes": None}, {"value": "v" * 2 * MIB}),
    "segment": ({"segment.bytes": str(MIB)}, {"value": "v" * 2 * MIB}),
    "past": ({"message.timestamp.before.max.ms": "60000"}, {"value": "v", "timestamp": 5}),
    "future": ({"message.timestamp.after.max.ms": None}, {"value": "v", "timestamp": 2**42}),
}


@pytest.fixture
def kit():
    with simulated_kafka() as kit:
        yield kit


def exported(kit):
    return kit.universe.run(export_seed(kit._cluster, (), 100))[0]


def load(kit, fields):
    kit.universe.run(apply_seed(kit._cluster, read_seed(fields)))


def clone_and_delete(kit, changes, records):
    load(kit, {"topics": {"t": {"config": FIRST_CONFIG, "records": records}}})
    kit.universe.run(Configs(kit._cluster).change(ConfigResourceType.TOPIC, "t", changes))
    seed = exported(kit)
    assert len(seed.topics[0].records) == len(records)
    kit.delete_topic("t")
    return seed


@pytest.mark.quick_sample(one_in=8)
@pytest.mark.parametrize(("changes", "record"), LATER_CHANGES.values(), ids=LATER_CHANGES)
def test_the_copy_has_the_records_and_the_configs_of_its_source(kit, changes, record):
    saved = as_fields(clone_and_delete(kit, changes, [{"key": "k", "value": "first"}, record]))
    load(kit, saved)
    assert as_fields(exported(kit)) == saved


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "record"),
    [("1000", "v" * 300), (None, {"value": "v", "headers": {"h": "v" * 20_000}})],
    ids=["low limit", "large headers"],
)
def test_records_that_fit_only_in_smaller_batches_load(kit, limit, record):
    saved = as_fields(clone_and_delete(kit, {"max.message.bytes": limit}, [record] * 80))
    load(kit, saved)
    assert as_fields(exported(kit)) == saved


@pytest.mark.slow
def test_the_configs_are_restored_after_a_failure(kit):
    topic = {"config": {"cleanup.policy": "compact"}, "records": [{"value": "v", "partition": 5}]}
    with pytest.raises(ValueError, match="no partition 5"):
        load(kit, {"topics": {"t": topic}, "refresh_timestamps": True})
    assert exported(kit).topics[0].config == topic["config"]


@pytest.mark.slow
def test_a_record_near_the_limit_needs_no_permission_to_change_configs(kit, monkeypatch):
    saved = as_fields(clone_and_delete(kit, {"max.message.bytes": "1000"}, ["v" * 920]))
    change = AsyncMock(side_effect=RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "configs of topic t"))
    monkeypatch.setattr(Configs, "change", change)
    load(kit, saved)
    change.assert_awaited_once()
    assert as_fields(exported(kit)) == saved


@pytest.mark.slow
def test_a_direct_copy_obeys_the_limits_of_its_target(kit):
    seed = clone_and_delete(kit, {"max.message.bytes": "1000"}, ["v" * 1000])
    with pytest.raises(ClientError, match="MESSAGE_TOO_LARGE"):
        kit.universe.run(apply_seed(kit._cluster, seed))
