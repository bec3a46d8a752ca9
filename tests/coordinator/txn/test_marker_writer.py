"""Writing a transaction's markers over several turns of the event loop."""

from collections import Counter

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.cluster.fake_cluster import TOPIC
from tests.coordinator.txn.marker_harness import MarkerHarness, markers
from tests.storage.manager_harness import fill

PARTITIONS = 4
MONTH_MS = 30 * 86_400_000


@pytest.mark.parametrize(("stops", "written"), [(False, PARTITIONS), (True, 1)])
async def test_markers_that_roll_their_logs_are_written_until_the_broker_stops(stops, written):
    async with MarkerHarness() as harness:
        world, replicas = harness.world, harness.member.replicas
        world.create_topic([1], partitions=PARTITIONS)
        logs = [replicas.find_by_name(TOPIC, index).log for index in range(PARTITIONS)]
        for log in logs:
            world.change(log.partition, leader=1)
            fill(log, 1, clock=world.clock)
        world.clock.advance(ms=MONTH_MS)
        reply = harness.writer.write(markers(*[(TOPIC, index) for index in range(PARTITIONS)]))
        if stops:
            await replicas.stop()  # A thread closes the logs next.
        errors = Counter((await reply).values())
        assert sum(len(log.segments) == 2 for log in logs) == written
        assert errors[ErrorCode.NONE] == written
        assert errors[ErrorCode.NOT_LEADER_OR_FOLLOWER] == PARTITIONS - written
