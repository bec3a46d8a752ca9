"""Faults in which a request from a node's past arrives late. Each request must be rejected.

A real network delays such requests so rarely that a seed would hardly ever see one. The requests are built from the
committed metadata, with exactly one field out of date, and go to simulated nodes only.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition import AlterPartitionRequest
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.vote import VoteRequest
from blumfeld.rpc.node_client import NodeClient
from tests.sim.universe.clients import TRANSIENT_ERRORS
from tests.sim.universe.history import Violation

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.protocol.schema import Request
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.world import World


async def _send(world: World, node: SimulatedNode, request: Request, *, to_controller: bool) -> Any:
    port = node.planned.controller_port if to_controller else node.planned.port
    link = NodeClient(world.client.env, node.planned.host, port, connect_timeout_ms=1000)
    try:
        return await link.send(request, timeout_ms=1000)
    finally:
        link.close()


def _expect_error(world: World, error_code: int, request: Request, what: str) -> None:
    if error_code == ErrorCode.NONE:
        raise Violation(f"{what} was accepted: {request}")
    world.count(f"rejected: {what}")


async def send_stale_requests(world: World) -> None:
    """Send one stale request about a random partition every few seconds, until the faults end."""
    while world.left_s:
        await asyncio.sleep(world.random.uniform(0.0, 3.0))
        metadata = world.monitor.metadata
        (name, index), registration = world.random.choice(list(metadata.registrations()))
        topic = metadata.image.topics.get(name)
        controller = world.active_controller()
        if registration.leader < 0 or controller is None or topic is None:
            continue
        send = world.random.choice((_alter_partition, _alter_partition, _fetch, _heartbeat))
        with suppress(*TRANSIENT_ERRORS), world.watching():
            await send(world, controller, topic.id, index, registration)


async def _alter_partition(
    world: World, controller: SimulatedNode, topic_id: bytes, index: int, registration: PartitionRegistration
) -> None:
    brokers = world.monitor.metadata.image.cluster.brokers
    sender, members = registration.leader, {member: brokers[member].epoch for member in registration.isr}
    broker_epoch, leader_epoch, partition_epoch = members[sender], *registration[3:5]
    outside = [replica for replica in registration.replicas if replica not in members]
    field = world.random.choice(("broker epoch", "leader epoch", "partition epoch", "leader", *["replica"] * 4))
    if field == "replica" and outside:
        members[outside[0]] = brokers[outside[0]].epoch - 1
    elif field == "leader" and len(members) > 1:
        sender = next(member for member in members if member != sender)
        broker_epoch = members[sender]
    elif field == "leader epoch" and leader_epoch:
        leader_epoch -= 1
    elif field == "partition epoch" and partition_epoch:
        partition_epoch -= 1
    else:
        field, broker_epoch = "broker epoch", broker_epoch - 1
    if -1 in (broker_epoch, *members.values()):
        return  # -1 turns the check off.
    proposal = AlterPartitionRequest.Topic.Partition(
        partition_index=index,
        leader_epoch=leader_epoch,
        partition_epoch=partition_epoch,
        new_isr_with_epochs=[
            AlterPartitionRequest.Topic.Partition.BrokerState(broker_id=member, broker_epoch=epoch)
            for member, epoch in members.items()
        ],
    )
    topics = [AlterPartitionRequest.Topic(topic_id=topic_id, partitions=[proposal])]
    request = AlterPartitionRequest(broker_id=sender, broker_epoch=broker_epoch, topics=topics)
    response = await _send(world, controller, request, to_controller=True)
    error_code = response.error_code or response.topics[0].partitions[0].error_code
    _expect_error(world, error_code, request, f"AlterPartition with a stale {field}")


async def _heartbeat(
    world: World, controller: SimulatedNode, _topic_id: bytes, _index: int, registration: PartitionRegistration
) -> None:
    image = world.monitor.metadata.image
    request = BrokerHeartbeatRequest(
        broker_id=registration.leader,
        broker_epoch=image.cluster.brokers[registration.leader].epoch - 1,
        current_metadata_offset=image.offset,
        want_fence=False,
        want_shut_down=False,
    )
    response = await _send(world, controller, request, to_controller=True)
    _expect_error(world, response.error_code, request, "BrokerHeartbeat with a stale broker epoch")


async def _fetch(
    world: World, _controller: SimulatedNode, topic_id: bytes, index: int, registration: PartitionRegistration
) -> None:
    """Fetch as a follower's previous incarnation, or in the previous leader epoch."""
    leader = world.cluster.nodes[registration.leader]
    followers = [replica for replica in registration.replicas if replica != leader.id]
    if not followers or not leader.is_up or leader.node is None or leader.node.broker is None:
        return
    image = leader.node.broker.broker.image  # The leader can reject only what is stale by its own metadata.
    follower = image.cluster.brokers.get(world.random.choice(followers))
    if follower is None or follower.epoch < 1 or image.topics.partition(topic_id, index) != registration:
        return
    is_old_incarnation = not registration.leader_epoch or world.random.random() < 0.5
    partition = FetchRequest.Topic.Partition(
        partition=index,
        current_leader_epoch=registration.leader_epoch - (not is_old_incarnation),
        fetch_offset=world.monitor.replicas.ledgers[image.topics.by_id[topic_id].name, index].end,
        partition_max_bytes=1,
    )
    state = FetchRequest.ReplicaState(replica_id=follower.id, replica_epoch=follower.epoch - is_old_incarnation)
    topics = [FetchRequest.Topic(topic_id=topic_id, partitions=[partition])]
    request = FetchRequest(replica_state=state, max_wait_ms=0, min_bytes=0, topics=topics)
    process = leader.node
    response = await _send(world, leader, request, to_controller=False)
    if leader.node is process:
        error_code = response.error_code or response.responses[0].partitions[0].error_code
        field = "broker epoch" if is_old_incarnation else "leader epoch"
        _expect_error(world, error_code, request, f"a follower's Fetch with a stale {field}")


async def compete_for_vote(world: World, node: SimulatedNode) -> None:
    """Ask a voter for its vote in a new epoch: with outdated logs, then for two candidates with complete logs.

    The candidates never get the responses, as if those were lost. `quorum_checks.py` checks the votes.
    """
    raft = getattr(node.node, "_raft", None)
    if raft is None or len(raft.voters) < 3 or node.id not in raft.voters.ids:
        return
    candidates = [voter.key for voter in raft.voters if voter.id != node.id]
    epoch, end = raft.leader_and_epoch.epoch + 1, raft._core.log.end

    async def ask(candidate: int, last_epoch: int, last_offset: int) -> None:
        partition = VoteRequest.Topic.Partition(
            partition_index=0,
            replica_epoch=epoch,
            replica_id=candidates[candidate].id,
            replica_directory_id=candidates[candidate].directory_id,
            voter_directory_id=raft._core.key.directory_id,
            last_offset_epoch=last_epoch,
            last_offset=last_offset,
        )
        topics = [VoteRequest.Topic(topic_name="__cluster_metadata", partitions=[partition])]
        with suppress(*TRANSIENT_ERRORS):
            await _send(world, node, VoteRequest(voter_id=node.id, topics=topics), to_controller=True)

    await ask(0, end.epoch, max(end.offset - 1, 0))
    await ask(0, max(end.epoch - 1, 0), end.offset + 100)
    await ask(0, end.epoch, end.offset + 100)
    if world.random.random() < 0.5 and world.may_die():
        node.kill()
        world.revive(node)
        await asyncio.sleep(0.1)
    await ask(1, end.epoch, end.offset + 100)
