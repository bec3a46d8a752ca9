"""Several moves between log directories that run at the same time."""

import asyncio
import errno
from contextlib import closing

import pytest

from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from blumfeld.testing.simulation import Universe
from tests.cluster.replica.logs_harness import Broker
from tests.helpers.waiting import DEFAULT_TIMEOUT_S, until
from tests.storage.builders import sized_batch
from tests.storage.manager_harness import ID_A, ID_B

BROKER_RESOURCE = 4


def start_moves(broker, batches=0):
    """Create t-0 with `batches` batches of 10 kB and an empty u-0, and start to move them to /b and /c."""
    now_ms = broker.manager_harness.clock.time_ms()
    for name, topic_id, destination in zip("tu", (ID_A, ID_B), broker.logs.directories[1:], strict=True):
        topic, partition = broker.topic(topic_id)
        topic.name = name
        broker.commit(topic, partition)
        replica = broker.replicas.find(topic_id, 0)
        for _ in range(batches if name == "t" else 0):
            replica.log.append_as_leader(bytes(sized_batch(10_000, timestamp=now_ms)), 0, now_ms=now_ms)
        broker.replicas.log_dir_mover.start_move(replica, destination)


@pytest.fixture
async def broker():
    """A broker whose moves of t-0 to /b and of u-0 to /c both wait for the controller."""
    broker = Broker(MemoryDisk(), "/a", "/b", "/c")
    start_moves(broker)
    await until(lambda: len(broker.reported) == 2)
    yield broker
    await broker.replicas.stop()
    broker.manager_harness.release()


@pytest.mark.parametrize(("failed", "still_moving"), [(1, "u"), (2, "t")])
async def test_only_the_move_to_a_failed_directory_is_cancelled(broker, failed, still_moving):
    broker.logs.directories[failed].fail(OSError(errno.EIO, "Input/output error"), "writing")
    broker.replicas.directory_failed()
    await until(lambda: len(broker.replicas.log_dir_mover) == 1)
    assert [log.topic for log in broker.logs.futures] == [still_moving]
    assert broker.reported[-1] == broker.logs.first_directory_id


async def test_stop_ends_all_moves_and_keeps_their_future_logs(broker):
    await asyncio.wait_for(broker.replicas.stop(), DEFAULT_TIMEOUT_S)
    assert asyncio.all_tasks() == {asyncio.current_task()}
    assert [log.topic for log in broker.logs.futures] == ["t", "u"]


def test_throttled_moves_copy_one_after_the_other_and_soon_notice_a_higher_rate():
    broker = Broker(MemoryDisk(), "/a", "/b", "/c")

    def set_rate(bytes_per_s):
        name = "replica.alter.log.dirs.io.max.bytes.per.second"
        broker.commit(ConfigRecord(resource_type=BROKER_RESOURCE, resource_name="1", name=name, value=str(bytes_per_s)))

    async def move_two_partitions():
        set_rate(1)  # After the first chunk, this rate asks for a pause of hours.
        start_moves(broker, batches=20)
        await asyncio.sleep(5)
        assert 0 < broker.logs.futures.get("t", 0).log_end_offset < 20
        assert broker.reported == []  # u-0 has nothing to copy, but waits for its turn.

        set_rate(1 << 30)
        await asyncio.sleep(2)
        assert broker.reported == [directory.id for directory in broker.logs.directories[1:]]
        await broker.replicas.stop()

    with closing(Universe(0)) as universe:
        universe.run(move_two_partitions())
    broker.manager_harness.release()
