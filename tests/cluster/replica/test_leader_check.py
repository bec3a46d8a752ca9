"""Each damaged replica learns whether the leader of its own partition has the log."""

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.cluster.replica.leader_check import LeaderCheck
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochResponse as Response
from blumfeld.rpc.node_client import NodeClient
from tests.cluster.fake_cluster import FakeCluster
from tests.helpers.waiting import DEFAULT_TIMEOUT_S, until


def led_by(leader, leader_epoch=0):
    return SimpleNamespace(leader=leader, leader_epoch=leader_epoch)


def leader_check(retry):
    broker = FakeCluster(3)[1]
    return LeaderCheck(broker.broker.env, broker.membership, "PLAINTEXT", retry)


async def test_one_request_checks_all_partitions_of_a_leader_in_their_latest_epochs(monkeypatch):
    epochs = {("t", 0): 10, ("t", 1): 20, ("u", 0): 30, ("u", 1): 40}
    lost = {("t", 0), ("u", 1)}
    requests, results = [], {}

    def result_of(topic, index):
        error = ErrorCode.KAFKA_STORAGE_ERROR if (topic, index) in lost else ErrorCode.NONE
        return Response.Topic.Partition(partition=index, error_code=error)

    async def respond(client, request, timeout_ms):
        requests.append(request)
        topics = [
            Response.Topic(
                topic=topic.topic, partitions=[result_of(topic.topic, p.partition) for p in topic.partitions]
            )
            for topic in request.topics
        ]
        return Response(topics=topics)

    def retry(*key):
        results[key] = check.is_intact(*key, led_by(2, epochs[key]))

    monkeypatch.setattr(NodeClient, "send", respond)
    check = leader_check(retry)
    for key, latest in epochs.items():
        for epoch in range(latest + 1):
            assert not check.is_intact(*key, led_by(2, epoch))
    await until(lambda: len(results) == len(epochs))
    await check.stop()
    asked = {
        (topic.topic, p.partition): p.current_leader_epoch for topic in requests[0].topics for p in topic.partitions
    }
    assert asked == epochs
    assert {key for key, is_intact in results.items() if not is_intact} == lost


async def test_stop_cancels_the_request_to_every_leader(monkeypatch):
    responses = []

    def never_respond(client, request, timeout_ms):
        responses.append(asyncio.Future())
        return responses[-1]

    monkeypatch.setattr(NodeClient, "send", never_respond)
    check = leader_check(lambda *_: pytest.fail("a cancelled check must not reopen its replica"))
    check.is_intact("t", 0, led_by(2))
    check.is_intact("t", 1, led_by(3))
    await until(lambda: len(responses) == 2)
    await asyncio.wait_for(check.stop(), DEFAULT_TIMEOUT_S)
    assert [response.cancelled() for response in responses] == [True, True]
