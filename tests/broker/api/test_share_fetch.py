"""Tests for ShareFetch and ShareAcknowledge with several partitions."""

import asyncio
from itertools import count, product

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.broker.api.share_groups import join
from tests.cluster.fake_cluster import batch
from tests.helpers.simulated_broker import SETTLE_S, simulated_broker

PARTITIONS = list(product("ab", (0, 1)))
ACCEPT, RELEASE = 1, 2
LONG_WAIT_MS = 5_000
NUMBERS = count()


class Member:
    """The only member of a new share group. Its session has all partitions of the new topics `a` and `b`."""

    def __init__(self, broker):
        self.broker = broker
        self._group_id = f"group-{next(NUMBERS)}"
        self._names = {topic: f"{self._group_id}-{topic}" for topic in "ab"}
        self._epochs = count()

    async def start(self):
        await self.broker.create_topics(*self._names.values(), partitions=2)
        await join(self.broker, self._group_id, *self._names.values())
        await self.fetch(topics=self.topics({topic: [{"partition_index": i} for i in (0, 1)] for topic in "ab"}))
        await asyncio.sleep(SETTLE_S)

    def topics(self, partitions):
        return [{"topic_id": self._names[topic], "partitions": items} for topic, items in partitions.items()]

    async def produce(self, topic, index, records=1):
        data = [{"index": index, "records": batch(*"x" * records)}]
        topic_data = [{"topic_id": self._names[topic], "partition_data": data}]
        await self.broker.require(ApiKey.PRODUCE, {"acks": 1, "topic_data": topic_data})
        await asyncio.sleep(SETTLE_S)

    async def send(self, key, **fields):
        session = {"group_id": self._group_id, "member_id": "ada", "share_session_epoch": next(self._epochs)}
        return await self.broker.require(key, session | fields)

    async def fetch(self, **fields):
        """Return the acquired ranges of offsets by partition."""
        response = await self.send(ApiKey.SHARE_FETCH, **{"max_records": 100, "batch_size": 100} | fields)
        topics = {self.broker.topic(name).id: topic for topic, name in self._names.items()}
        return {
            (topics[topic.topic_id], result.partition_index): ranges
            for topic in response.responses
            for result in topic.partitions
            if (ranges := [(acquired.first_offset, acquired.last_offset) for acquired in result.acquired_records])
        }


@pytest.fixture(scope="module")
def broker():
    with simulated_broker({}) as broker:
        yield broker


@pytest.fixture
def member(broker):
    member = Member(broker)
    broker.run(member.start())
    return member


def acknowledged(index, *types):
    batches = [{"first_offset": 0, "last_offset": len(types) - 1, "acknowledge_types": list(types)}]
    return {"partition_index": index, "acknowledgement_batches": batches}


def test_forgotten_partitions_are_no_longer_fetched(broker, member):
    for partition in PARTITIONS:
        broker.run(member.produce(*partition))
    forgotten = member.topics({"a": [0, 1], "b": [1]})
    assert broker.run(member.fetch(forgotten_topics_data=forgotten)) == {("b", 0): [(0, 0)]}


def test_record_in_any_partition_ends_the_wait(broker, member):
    async def check():
        for partition in PARTITIONS:
            fetching = asyncio.create_task(member.fetch(max_wait_ms=LONG_WAIT_MS))
            await asyncio.sleep(SETTLE_S)
            await member.produce(*partition)
            assert fetching.done()
            assert await fetching == {partition: [(0, 0)]}

    broker.run(check())


def test_min_bytes_counts_the_records_of_all_partitions(broker, member):
    async def check():
        fetching = asyncio.create_task(member.fetch(max_wait_ms=LONG_WAIT_MS, min_bytes=3 * len(batch("x"))))
        for partition in PARTITIONS[:3]:
            assert not fetching.done()
            await member.produce(*partition)
        assert fetching.done()
        assert await fetching == {partition: [(0, 0)] for partition in PARTITIONS[:3]}

    broker.run(check())


@pytest.mark.parametrize("key", [ApiKey.SHARE_FETCH, ApiKey.SHARE_ACKNOWLEDGE], ids=lambda key: key.name)
def test_released_ranges_of_all_partitions_are_delivered_again_within_max_records(broker, member, key):
    for partition in PARTITIONS:
        broker.run(member.produce(*partition, records=3))
    assert broker.run(member.fetch()) == {partition: [(0, 2)] for partition in PARTITIONS}

    partitions = [acknowledged(index, RELEASE, ACCEPT, RELEASE) for index in (0, 1)]
    response = broker.run(member.send(key, topics=member.topics({"a": partitions, "b": partitions})))
    assert [[result.partition_index for result in topic.partitions] for topic in response.responses] == [[0, 1]] * 2

    first = broker.run(member.fetch(max_records=6))
    assert len(first) == 3
    assert first | broker.run(member.fetch()) == {partition: [(0, 0), (2, 2)] for partition in PARTITIONS}


def test_first_request_of_a_session_may_acknowledge_no_partition(broker, member):
    plain = {"partition_index": 0}
    topics = member.topics({"a": [plain], "b": [plain, acknowledged(1, ACCEPT)]})
    response = broker.run(broker.send(ApiKey.SHARE_FETCH, {"group_id": "g", "member_id": "new", "topics": topics}))
    assert response.error_code == ErrorCode.INVALID_REQUEST
