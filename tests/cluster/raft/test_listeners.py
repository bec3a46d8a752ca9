"""Controllers with two listeners, which a voter set may list in any order."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from blumfeld.cluster.raft.core.events import Send
from blumfeld.cluster.raft.core.log_outline import LogOutline
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.raft_client import RaftCore
from blumfeld.cluster.raft.core.voters import Endpoint, Voter, VoterSet
from blumfeld.cluster.raft.driver import RaftDriver
from blumfeld.cluster.raft.history import leader_query
from blumfeld.cluster.raft.io import checkpoint
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.cluster.raft.rpc import apis
from blumfeld.env.environment import Env
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.rpc.node_client import Refused
from tests.cluster.raft.drivers import CLUSTER_ID, DIRECTORY, QUICK
from tests.cluster.raft.quorum import LISTENER, endpoint_of, key_of
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_time")


def listeners_of(node_id):
    """Return a node's listeners. The voters connect to the second one."""
    return Endpoint("ADMIN", f"admin-{node_id}", 8000 + node_id), endpoint_of(node_id)


def voters(*node_ids):
    return VoterSet(Voter(key_of(node_id), listeners_of(node_id)) for node_id in node_ids)


OWN = listeners_of(1)
WILDCARDS = tuple(end._replace(host="") for end in OWN)
DERIVED = tuple(end._replace(host="derived") for end in OWN)


class RefusingLinks:
    def __init__(self):
        self.hosts = set()

    async def send(self, host, port, request, *, timeout_ms):
        self.hosts.add(host)
        raise Refused(f"{host}:{port}: refused")


@asynccontextmanager
async def started(recorded, listeners=OWN, links=None, bootstrap=()):
    """Start node 1 from a snapshot with the voter set `recorded`. All other nodes are down."""
    disk = MemoryDisk()
    disk.make_directories(DIRECTORY)
    checkpoint.write(disk, DIRECTORY, OffsetAndEpoch(5, 1), checkpoint.SnapshotContents(recorded, 1, 1, []), now_ms=1)
    driver = RaftDriver(
        replace(Env.real(), disk=disk),
        DIRECTORY,
        node_id=1,
        directory_id=key_of(1).directory_id,
        cluster_id=CLUSTER_ID,
        links=links or RefusingLinks(),
        listeners=listeners,
        derived=DERIVED,
        peer_listener=LISTENER,
        bootstrap=bootstrap,
        options=QUICK._replace(checks_history=True),
    )
    await driver.start()
    try:
        yield driver
    finally:
        await driver.stop(timeout_ms=1_000)


def describe(names, indexes):
    kind = DescribeQuorumRequest.Topic
    partitions = [kind.Partition(partition_index=index) for index in indexes]
    return DescribeQuorumRequest(topics=[kind(topic_name=name, partitions=partitions) for name in names])


@pytest.mark.parametrize(
    ("configured", "recorded", "advertised"),
    [
        pytest.param(OWN, DERIVED, OWN, id="configured addresses replace recorded ones"),
        pytest.param(WILDCARDS, OWN, OWN, id="both recorded"),
        pytest.param(WILDCARDS, OWN[:1], (OWN[0], DERIVED[1]), id="the first recorded"),
        pytest.param(WILDCARDS, OWN[1:], (DERIVED[0], OWN[1]), id="the second recorded"),
    ],
)
async def test_each_listener_advertises_its_own_address(configured, recorded, advertised):
    async with started(VoterSet([Voter(key_of(1), recorded)]), configured) as driver:
        [node] = (await driver.handle(describe(["__cluster_metadata"], [0]), 2)).nodes
    assert tuple((end.name, end.host, end.port) for end in node.listeners) == advertised


async def test_a_response_names_the_leader_on_the_listener_of_the_request():
    async with started(voters(1)) as driver:
        for end in OWN:
            response = await driver.handle(apis.write_request(leader_query(), CLUSTER_ID), 17, end.name)
            assert apis.read_response(response, end.name).endpoints == (end,)


async def test_describe_quorum_rejects_each_unknown_partition():
    async with started(voters(1)) as driver:
        response = await driver.handle(describe("ab", [0, 1]), 2)
    codes = {(t.topic_name, p.partition_index): p.error_code for t in response.topics for p in t.partitions}
    assert codes == {(name, index): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION for name in "ab" for index in (0, 1)}


async def test_voters_are_contacted_and_reported_on_the_peer_listener():
    links = RefusingLinks()
    async with started(voters(1, 2, 3), links=links) as driver:
        await until(lambda: driver.lacks_quorum)
        assert driver.unreachable_controllers() == [
            "controller 2 at host-2:9002: refused",
            "controller 3 at host-3:9003: refused",
        ]
    assert links.hosts == {"host-2", "host-3"}


def test_discovery_skips_the_bootstrap_servers_that_are_known_listeners():
    core = RaftCore(
        key_of(1),
        endpoints=OWN,
        listener=LISTENER,
        log=LogOutline(voters=voters(2, 3), kraft_version=1),
        persisted=None,
        random=lambda: 0.0,
        options=RaftOptions(),
        bootstrap=tuple(map(endpoint_of, (1, 2, 3, 4))),
    )
    for voter_id in (2, 3):
        core.peers.failed(voter_id, 0)
    assert [effect.endpoint for effect in core.start(0) if isinstance(effect, Send)] == [endpoint_of(4)]


async def test_every_bootstrap_server_is_tried_and_reported():
    links = RefusingLinks()
    async with started(voters(), links=links, bootstrap=[("a", 1), ("b", 2)]) as driver:
        assert links.hosts == {"a", "b"}
        await until(lambda: driver.lacks_quorum)
        assert driver.unreachable_controllers() == ["a controller at a:1: refused", "a controller at b:2: refused"]
