"""Several moves between log directories that run at the same time."""

import asyncio
import errno
from unittest.mock import Mock

import pytest

from blumfeld.cluster.replica import log_dir_mover
from blumfeld.cluster.replica.log_dir_move import Stage
from blumfeld.config.kafka_config import Config
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.testing.simulation import Universe
from tests.cluster.replica.logs_harness import Broker
from tests.helpers.waiting import DEFAULT_TIMEOUT_S, until
from tests.storage.manager_harness import ID_A, ID_B


@pytest.fixture
async def broker():
    """A broker whose moves of t-0 to /b and of u-0 to /c both wait for the controller."""
    broker = Broker(MemoryDisk(), "/a", "/b", "/c")
    for name, topic_id, destination in zip("tu", (ID_A, ID_B), broker.logs.directories[1:], strict=True):
        topic, partition = broker.topic(topic_id)
        topic.name = name
        broker.commit(topic, partition)
        broker.replicas.log_dir_mover.start_move(broker.replicas.find(topic_id, 0), destination)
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


def test_moves_copy_one_after_the_other_and_check_their_throttle_every_second(monkeypatch):
    steps = []

    def throttled_move(partition, *_):
        def step():
            steps.append(partition.topic)
            if steps.count(partition.topic) == 3:
                move.stage, move.is_done = Stage.DONE, True
            return 3600.0

        move = Mock(partition=partition, stage=Stage.COPYING, is_done=False, step=step)
        return move

    async def move_two_partitions():
        replicas = Mock(config=Config([]))
        replicas.logs.create_future.return_value.log_end_offset = 0
        mover = log_dir_mover.LogDirMover(replicas, Mock(), Mock(), Mock())
        for topic in "tu":
            mover.start_move(Mock(topic=topic), Mock())
        await asyncio.sleep(7)  # in virtual time
        await mover.stop()

    monkeypatch.setattr(log_dir_mover, "LogDirMove", throttled_move)
    universe = Universe(0)
    universe.run(move_two_partitions())
    universe.close()
    assert steps == ["t"] * 3 + ["u"] * 3
