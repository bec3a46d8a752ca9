"""Tests the Raft replica in a quorum with Apache Kafka, and Apache Kafka's dump tool on its files.

As an observer, the replica copies an Apache Kafka controller's log byte for byte. As a voter, it takes part in
elections and advances the high watermark, whichever node leads.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from blumfeld.broker.api.api_versions import build_api_versions_response
from blumfeld.broker.dispatch import Dispatcher
from blumfeld.broker.network.listener import Listener
from blumfeld.broker.request_types import Api
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.driver import RaftDriver
from blumfeld.cluster.raft.io.bootstrap import write_bootstrap_checkpoint
from blumfeld.config.kafka_config import Config
from blumfeld.env.environment import Env
from blumfeld.node.ports import free_port
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.messages.metadata_log import (
    FeatureLevelRecord,
    NoOpRecord,
    TopicRecord,
    decode_metadata_record,
    encode_metadata_record,
)
from blumfeld.protocol.primitives import uuid_from_text
from blumfeld.rpc.connection_pool import AddressPool
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError
from tests.cluster.raft.drivers import Recorder
from tests.helpers.waiting import until
from tests.interop.java_tools import DUMP, tool
from tests.interop.kafka_controller import CLUSTER_ID, HOST, NAME, kafka_controller

pytestmark = pytest.mark.java

TIMEOUT_S = 100
HANDOVERS = 4
"""The maximum number of attempts to transfer leadership from the Apache Kafka controller."""
METADATA = "__cluster_metadata-0"
RAFT_APIS = (
    (ApiKey.FETCH, 4, 18),
    (ApiKey.VOTE, 0, 2),
    (ApiKey.BEGIN_QUORUM_EPOCH, 0, 1),
    (ApiKey.END_QUORUM_EPOCH, 0, 1),
    (ApiKey.DESCRIBE_QUORUM, 0, 2),
    (ApiKey.FETCH_SNAPSHOT, 0, 1),
)


async def wait_for_port(env: Env, port: int) -> None:
    """Wait until the port accepts connections."""
    link = NodeClient(env, HOST, port, connect_timeout_ms=500)

    async def connects() -> bool:
        try:
            await link.connect()
        except NodeConnectionError:
            return False
        return True

    await until(connects, "the controller has started", timeout_s=TIMEOUT_S, interval_s=0.05)
    link.close()


class Replica:
    """A Blumfeld Raft replica with its own listener."""

    def __init__(self, env: Env, driver: RaftDriver, recorder: Recorder) -> None:
        self.env, self.driver, self.recorder = env, driver, recorder


@asynccontextmanager
async def our_replica(
    directory: Path, node_id: int, port: int, raft: RaftOptions | None = None, **options: Any
) -> AsyncIterator[Replica]:
    env = Env.real()
    links = AddressPool(env, client_id="raft")
    recorder = Recorder()
    driver = RaftDriver(
        env,
        str(directory / METADATA),
        node_id=node_id,
        directory_id=bytes([node_id]) * 16,
        cluster_id=CLUSTER_ID,
        links=links,
        options=raft,
        **options,
    )
    driver.register(recorder)
    table: dict[int, Api] = {}
    table |= {
        int(key): Api(
            key, first, last, lambda: lambda raft, context, request: raft.handle(request, context.api_version)
        )
        for key, first, last in RAFT_APIS
    }
    table[int(ApiKey.API_VERSIONS)] = Api(
        ApiKey.API_VERSIONS,
        0,
        4,
        lambda: lambda raft, context, request: build_api_versions_response(table.values(), context, request),
    )
    listener = Listener(NAME, env, Config(), Dispatcher(driver, table))
    await listener.start(HOST, port)
    await driver.start()
    try:
        yield Replica(env, driver, recorder)
    finally:
        await driver.stop()
        await listener.stop()
        links.close()


def log_bytes(directory: Path) -> bytes:
    return (directory / METADATA / "00000000000000000000.log").read_bytes()


async def test_observer_replicates_apache_kafka_controller_log(tmp_path: Path) -> None:
    port = free_port(HOST)
    bootstrap = f"{HOST}:{port}"
    settings = {"controller_quorum_bootstrap_servers": bootstrap}
    with kafka_controller(tmp_path / "kafka", port, "--standalone", **settings):
        await wait_for_port(Env.real(), port)
        async with our_replica(tmp_path / "ours", 7, free_port(HOST), bootstrap=[(HOST, port)]) as ours:
            await until(lambda: len(ours.recorder.records) > 5)
            assert ours.driver.leader_id == 1
            assert ours.driver.voters.ids == {1}
            assert ours.driver.controller_endpoint(1) == (HOST, port)
            kinds = {type(decode_metadata_record(record)).__name__ for record in ours.recorder.records}
            assert "FeatureLevelRecord" in kinds
            described = await _describe(ours.env, port)
            assert [observer.replica_id for observer in described.observers] == [7]
        mine, theirs = log_bytes(tmp_path / "ours"), log_bytes(tmp_path / "kafka" / "data")
        assert len(mine) > 500
        assert theirs.startswith(mine)


async def _describe(env: Env, port: int) -> Any:
    kind = DescribeQuorumRequest.Topic
    link = NodeClient(env, HOST, port)
    topic = kind(topic_name="__cluster_metadata", partitions=[kind.Partition(partition_index=0)])
    response = await link.send(DescribeQuorumRequest(topics=[topic]))
    link.close()
    return response.topics[0].partitions[0]


async def test_two_voter_quorum_with_apache_kafka_controller(tmp_path: Path) -> None:
    """With static voters (kraft.version 0), every commit needs both nodes. Each node leads once."""
    port, own_port = free_port(HOST), free_port(HOST)
    voters = f"1@{HOST}:{port},2@{HOST}:{own_port}"
    static = VoterSet(
        Voter(ReplicaKey(node_id), (Endpoint(NAME, HOST, at),)) for node_id, at in ((1, port), (2, own_port))
    )
    kafka = tmp_path / "kafka"
    options = {"static_voters": static, "listeners": [Endpoint(NAME, HOST, own_port)]}
    # Apache Kafka must lead first, to write its bootstrap records, and neither node may time out the other. Blumfeld
    # waits a random fraction of the election timeout, so that must far exceed a JVM's start-up time.
    patient = RaftOptions(startup_election_timeout_ms=2**40, fetch_timeout_ms=30_000, request_timeout_ms=10_000)
    properties = {
        "controller_quorum_voters": voters,
        "controller_quorum_fetch_timeout_ms": "30000",
        "controller_quorum_request_timeout_ms": "10000",
    }
    async with our_replica(tmp_path / "ours", 2, own_port, patient, **options) as ours:
        with kafka_controller(kafka, port, **properties) as controller:
            await until(lambda: len(ours.recorder.records) > 3, timeout_s=TIMEOUT_S)
            assert ours.driver.leader_id == 1
            assert (await _describe(ours.env, port)).leader_id == 1
            await _wait_for_commit(ours)
            await _resign(ours, controller)
        for _ in range(HANDOVERS):
            with kafka_controller(kafka, port, **properties) as controller:
                await _wait_for_commit(ours)
                if ours.driver.leader_id == 1:
                    await _resign(ours, controller)
                    continue
                ours.driver.append([encode_metadata_record(NoOpRecord(), 0)], ours.recorder.leaders[-1].epoch)
                await _wait_for_commit(ours)
                described = await _describe(ours.env, own_port)
                assert (described.leader_id, [voter.replica_id for voter in described.current_voters]) == (2, [1, 2])
                break
        assert ours.recorder.leaders[-1].leader_id == 2
        assert json.loads((tmp_path / "ours" / METADATA / "quorum-state").read_text())["data_version"] == 0
    mine, theirs = log_bytes(tmp_path / "ours"), log_bytes(kafka / "data")
    assert len(theirs) > 500
    assert mine.startswith(theirs)


async def _wait_for_commit(ours: Replica) -> None:
    committed = ours.driver.high_watermark
    await until(lambda: ours.driver.high_watermark > committed, timeout_s=TIMEOUT_S)


async def _resign(ours: Replica, controller: subprocess.Popen[bytes]) -> None:
    """Stop the Apache Kafka controller. It resigns and grants a vote within 5 s, which a busy machine may miss."""
    controller.terminate()
    await until(lambda: ours.driver.leader_id == 2 or controller.poll() is not None, timeout_s=TIMEOUT_S)
    await asyncio.get_running_loop().run_in_executor(None, controller.wait)


async def test_dump_log_segments_reads_raft_log_and_snapshots(tmp_path: Path) -> None:
    env = Env.real()
    directory = tmp_path / METADATA
    own = Endpoint(NAME, HOST, 19093)
    voters = VoterSet([Voter(ReplicaKey(1, bytes([1]) * 16), (own,))])
    write_bootstrap_checkpoint(env.disk, str(directory), voters, now_ms=env.clock.time_ms())
    topic = TopicRecord(name="a-topic", topic_id=uuid_from_text("BwcHBwcHBwcHBwcHBwcHBw"))
    records = [
        encode_metadata_record(FeatureLevelRecord(name="metadata.version", feature_level=25), 0),
        encode_metadata_record(topic, 0),
    ]
    for _ in range(2):
        async with our_replica(tmp_path, 1, 0, listeners=[own]) as ours:
            offset = ours.driver.append(records, ours.recorder.leaders[-1].epoch)
            await until(lambda: ours.driver.high_watermark > offset)  # noqa: B023
            end = ours.recorder.end
            assert await ours.driver.write_snapshot(end, env.clock.time_ms(), records)
    files = ",".join(sorted(str(file) for file in directory.iterdir() if file.suffix in (".log", ".checkpoint")))
    dumped = tool(DUMP, "--cluster-metadata-decoder", "--files", files)
    assert dumped.count('"data":{"name":"a-topic","topicId":"BwcHBwcHBwcHBwcHBwcHBw"}') == 4
    assert dumped.count('LeaderChange: {"version":0,"leaderId":1') == 2
    # the bootstrap checkpoint, the first epoch and two snapshots
    assert dumped.count('KRaftVersion {"version":0,"kRaftVersion":1}') == 4
    assert dumped.count('"endpoints":[{"name":"CONTROLLER","host":"127.0.0.1","port":19093}]') == 4
    assert dumped.count("SnapshotHeader") == dumped.count("SnapshotFooter") == 3
    assert "isvalid: false" not in dumped
