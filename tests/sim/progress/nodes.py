"""Operations that need the cluster for themselves, such as a restart of a second node.

Each leaves as many working nodes as it found. The rules are those of Apache Kafka's `BrokerHeartbeatManager`,
`AddVoterHandler` and `RemoveVoterHandler`.
"""

from __future__ import annotations

import asyncio

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from tests.sim.progress.partitions import PREFERRED, elect, start_reassignment
from tests.sim.progress.transactions import Producer
from tests.sim.progress.world import DETECTION_S


async def keep_healthy_leaders(actor):
    """Once the fault is detected, it causes no further election of a controller, and fences no healthy broker."""
    world = actor.world
    topic = await actor.create_topic(world.healthy)
    await actor.detected_fault()
    controller = world.nodes[await actor.require("a controller is active", world.active_controller)].node

    def epochs():
        return {"quorum": controller._raft.leader_and_epoch.epoch, "partition": world.partition(topic).partition_epoch}

    before = epochs()
    await asyncio.sleep(DETECTION_S)
    assert epochs() == before, f"the epochs have changed from {before} to {epochs()}"


async def _stop(actor, node):
    lifecycle = node.node.broker._lifecycle
    await actor.require("the broker has stopped", actor.in_background(node.stop()).done)
    assert lifecycle._shutdown_approved, "the broker has stopped without the controller's approval"


async def restart_broker(actor, *, is_clean):
    """Another replica takes over, also a marker that is in flight, and the broker later rejoins the ISR."""
    world = actor.world
    node = world.nodes[world.spare]
    topic = await actor.create_topic([world.spare, world.first, world.victim], configs={"min.insync.replicas": 1})
    await actor.fault()
    await elect(actor, PREFERRED, [topic])
    await actor.require("the broker leads", lambda: world.partition(topic).leader == world.spare)
    producer = Producer(actor)
    offset = await producer.begin(topic)
    if is_clean:
        await _stop(actor, node)
    else:
        node.cut_power()
    await producer.commit()
    await actor.require("another replica leads", lambda: world.partition(topic).leader == world.first)
    await actor.require_offset("the new leader has the marker", topic, offset + 1)
    node.start()
    await actor.require("the broker has rejoined the ISR", lambda: world.spare in world.partition(topic).isr)
    await actor.produce(topic)


async def restart_last_running_replica(actor):
    """A broker can stop although no replica can take over, and is elected on its return without the fenced one.

    It is the last ISR member of one topic. In another topic, which allows unclean elections, it was never in sync.
    """
    world = actor.world
    node = world.nodes[world.spare]
    topic = await actor.create_topic([world.spare, world.victim])
    configs = {"unclean.leader.election.enable": "true"}
    unclean = await actor.create_topic([world.victim], suffix="-unclean", configs=configs)
    await actor.fault()
    await start_reassignment(actor, unclean, [world.victim, world.spare])
    await actor.require("the victim has left the ISR", lambda: world.partition(topic).isr == (world.spare,))
    await _stop(actor, node)
    node.start()
    await actor.require("the broker is ready", lambda: node.is_up)
    await actor.produce(topic, acks=1)
    await actor.produce(unclean, acks=1)


def _voter(world, node_id):
    return {"cluster_id": None, "voter_id": node_id, "voter_directory_id": world.nodes[node_id].planned.directory_id}


async def remove_voter(actor, node_id):
    world, is_removed = actor.world, [ErrorCode.VOTER_NOT_FOUND]
    await actor.request(world.first, ApiKey.REMOVE_RAFT_VOTER, accept=is_removed, **_voter(world, node_id))


async def replace_voter(actor):
    """A change needs only a majority of the new voters. It replaces the faulty voter, or else the leader."""
    world = actor.world
    await actor.fault()
    old, new = world.faulty_controller or world.active_controller(), world.nodes[world.observer]
    listener = {"name": "CONTROLLER", "host": new.planned.host, "port": new.planned.controller_port}
    is_added = [ErrorCode.DUPLICATE_VOTER]
    await actor.request(
        world.first, ApiKey.ADD_RAFT_VOTER, listeners=[listener], accept=is_added, **_voter(world, new.id)
    )
    await remove_voter(actor, old)
    world.observer = old
    await actor.create_topic([world.first])


async def fail_over_controller(actor):
    """The new controller takes over a partition with a faulty replica. This needs three healthy voters."""
    world = actor.world
    await actor.fault()
    node = world.nodes[await actor.require("a controller is active", world.active_controller)]
    node.kill()
    await actor.produce(await actor.create_topic())
    node.start()
    await actor.require("the former controller is ready", lambda: node.is_up)
