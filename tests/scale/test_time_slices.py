"""A broker applies a config change or a deletion of many topics in time slices."""

import asyncio

import pytest

from blumfeld.concurrency import budgets
from blumfeld.protocol.keys import ApiKey
from tests.scale.operations import OPERATIONS
from tests.scale.world import WIDE, running_world


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(budgets, "METADATA_SLICE_S", 0)
    with running_world(4) as world:
        world.run(OPERATIONS["create_topics"].run(world))
        yield world


def test_config_change_yields_between_topics(world):
    logs, changed = [world.partition(name).log for name in world.topics], set()
    world.nodes[1].host.after_turn = lambda: changed.add(sum(log.config.retention_ms == 7_200_000 for log in logs))
    world.run(OPERATIONS["incremental_alter_configs"].run(world))
    assert changed == {0, 1, 2, 3, 4}


def test_offset_that_is_committed_between_the_slices_of_a_deletion_is_deleted(world):
    async def delete_and_commit():
        deletion = asyncio.create_task(OPERATIONS["delete_topics"].run(world))
        while committed("simple-wide"):
            await asyncio.sleep(0)
        topics = [{"topic_id": WIDE, "partitions": [{"partition_index": 0}]}]
        await world.require(ApiKey.OFFSET_COMMIT, {"group_id": "simple-wide", "topics": topics})
        await deletion

    committed = world.components.groups.committed
    world.run(OPERATIONS["commit_offsets"].run(world))
    assert committed("simple-wide")
    world.run(delete_and_commit())
    assert not any(map(committed, ["simple-wide", *world.names("simple")]))
