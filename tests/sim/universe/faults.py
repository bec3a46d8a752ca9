"""Defines the faults of the full-cluster simulation as coroutines that inject a fault, wait and heal it.

Two faults may be active at once, on different nodes. No fault exceeds the documented durability guarantee: a node loses
power only while all replicas are in sync, and no other node crashes until they are in sync again.
"""

from __future__ import annotations

import asyncio
import errno
import re
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from itertools import pairwise
from typing import TYPE_CHECKING

from blumfeld.env.paths import join, parent
from blumfeld.node.formatting import METADATA_DIRECTORY, metadata_directory
from blumfeld.node.plan import FORMATTED_MARKER_SUFFIX, PLAN_FILE
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_raft_voter import AddRaftVoterRequest
from blumfeld.protocol.messages.alter_replica_log_dirs import AlterReplicaLogDirsRequest
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest
from tests.sim.accidents.bit_flips import flip_bit
from tests.sim.start_checks import files_of
from tests.sim.universe.clients import COPIES, ORDERS, TRANSIENT_ERRORS
from tests.sim.universe.history import Violation
from tests.sim.universe.stale_requests import compete_for_vote
from tests.sim.universe.stored import delete_behind_the_broker, deleted_files

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Request
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.world import World

Fault = Callable[["World", "SimulatedNode"], Awaitable[None]]
_REPLICA_FILE = re.compile(r"-[0-9]+/[^/]+$")


async def _sleep(world: World, least_s: float, most_s: float) -> None:
    await asyncio.sleep(world.random.uniform(least_s, most_s))


async def kill(world: World, node: SimulatedNode) -> None:
    """Kill a node with SIGKILL and restart it later."""
    if not world.may_die():  # Another node lost power after this fault was chosen.
        return
    node.kill()
    await _sleep(world, 0.0, 8.0)
    world.revive(node)


async def stop(world: World, node: SimulatedNode) -> None:
    """Stop a node with SIGTERM and restart it later."""
    await node.stop()
    await _sleep(world, 0.0, 4.0)
    world.revive(node)


async def cut_power(world: World, node: SimulatedNode) -> None:
    """Cut a node's power, which may lose unflushed data."""
    if not await world.may_lose_a_cache(node):
        await kill(world, node)
        return
    node.cut_power()
    await _sleep(world, 0.0, 8.0)
    world.revive(node)


async def cut_power_in_a_call(world: World, node: SimulatedNode) -> None:
    """Cut a node's power in the middle of a disk operation."""
    if not await world.may_lose_a_cache(node):
        await kill(world, node)
        return
    node.host.disk.cut_power_after(world.random.randrange(60))
    await _sleep(world, 1.0, 6.0)
    if node.host.loop is not None and node.node is not None:
        node.cut_power()
    world.revive(node)


async def kill_while_it_starts(world: World, node: SimulatedNode) -> None:
    """Kill a node, and kill it again while it restarts."""
    node.kill()
    await _sleep(world, 0.0, 2.0)
    world.revive(node)
    await _sleep(world, 0.0, 0.1)
    node.kill()
    await _sleep(world, 0.0, 2.0)
    world.revive(node)


async def pause(world: World, node: SimulatedNode) -> None:
    """Pause a node with SIGSTOP and resume it later."""
    node.host.pause()
    await _sleep(world, 0.5, 8.0)
    node.host.resume()


async def cut_off(world: World, node: SimulatedNode) -> None:
    """Partition a node from the other nodes, but not from clients."""
    for other in world.cluster.nodes.values():
        if other is not node:
            world.universe.network.cut(node.host.name, other.host.name)
    await _sleep(world, 1.0, 8.0)
    world.heal_links()


async def cut_one_way(world: World, node: SimulatedNode) -> None:
    """Drop the traffic from a node to one other node, in that direction only."""
    others = [other for other in world.cluster.nodes.values() if other is not node]
    if others:
        other = world.random.choice(others)
        world.universe.network.cut(node.host.name, other.host.name, one_way=True)
    await _sleep(world, 1.0, 8.0)
    world.heal_links()


async def cut_off_clients(world: World, node: SimulatedNode) -> None:
    """Partition a node from most clients, but not from the other nodes."""
    for client in world.clients:
        if world.random.random() < 0.7:
            world.universe.network.cut(node.host.name, client.name)
    await _sleep(world, 1.0, 6.0)
    world.heal_links()


async def crash_with_unsent_responses(world: World, node: SimulatedNode) -> None:
    """Drop a node's responses to clients, then cut its power so that they are never delivered.

    Clients then retry requests that the node has already processed.
    """
    for client in world.clients:
        world.universe.network.cut(node.host.name, client.name, one_way=True)
    await _sleep(world, 1.0, 4.0)
    if await world.may_lose_a_cache(node):
        node.cut_power()
    elif world.may_die():
        node.kill()
    world.heal_links()
    await _sleep(world, 0.0, 4.0)
    world.revive(node)


async def isolate_with_writes(world: World, node: SimulatedNode) -> None:
    """Isolate a node until leadership moves, then kill clients so that its truncated writes are not retried."""
    for other in world.cluster.nodes.values():
        if other is not node:
            world.universe.network.cut(node.host.name, other.host.name)
    await _sleep(world, 4.0, 8.0)
    dead = [client for client in world.clients if client.is_alive and world.random.random() < 0.7]
    for client in dead:
        client.kill()
    world.heal_links()
    await _sleep(world, 0.0, 2.0)
    for client in dead:
        client.revive()


async def restart_quickly(world: World, node: SimulatedNode) -> None:
    """Restart a node before its session expires, after a clean stop, a kill or a power cut."""
    how = world.random.choice(("stop", "kill", "power", "power"))
    if how == "power" and await world.may_lose_a_cache(node):
        node.cut_power()
    elif how != "stop" and world.may_die():
        node.kill()
    else:
        await node.stop()
    world.revive(node)
    await _sleep(world, 0.0, 1.0)


async def restart_all(world: World, node: SimulatedNode) -> None:
    """Stop or kill every node that has no other fault, with transactions open, and start them in random order."""
    with world.borrow_idle_nodes() as others:
        nodes = [node, *others]
        if world.random.random() < 0.5 and world.may_die():
            for each in nodes:
                each.kill()
        else:
            await asyncio.gather(*(each.stop() for each in nodes))
        for each in world.random.sample(nodes, len(nodes)):
            await _sleep(world, 0.0, 1.0)
            world.revive(each)


def _cut_replication(world: World, node: SimulatedNode, others: Iterable[SimulatedNode]) -> None:
    for other in others:
        world.universe.network.cut(node.host.name, other.host.name, port=node.planned.port)


async def starve_followers(world: World, node: SimulatedNode) -> None:
    """Block replication from a broker to one follower after another, so that the ISR shrinks below its minimum.

    The controller still reaches every broker. Then the leader or a follower restarts, perhaps without its page cache,
    and the controller has to choose among the ELR.
    """
    others = [world.cluster.nodes[i] for i in world.brokers if i != node.id]
    if node.id not in world.brokers or not others:
        return
    with world.borrow_idle_nodes() as idle:
        victim = world.random.choice([node, node, *(other for other in others if other in idle)])
        loses_cache = world.random.random() < 0.6 and await world.may_lose_a_cache(victim)
        for other in world.random.sample(others, len(others)):
            _cut_replication(world, node, [other])
            await _sleep(world, 0.0, 10.0 / len(others))
        await _sleep(world, 0.0, 3.0)
        if loses_cache:
            victim.cut_power()
        elif world.may_die():
            victim.kill()
        else:
            await victim.stop()
        if victim is not node and world.random.random() < 0.7:
            await node.stop()
        await _sleep(world, 0.0, 1.0)
        world.revive(victim)
        await _sleep(world, 0.0, 2.0)
        world.heal_links()
        world.revive(node)


async def diverge(world: World, node: SimulatedNode) -> None:
    """Let a leader append records that no follower gets, then stop it so that it has to truncate them."""
    others = [other for other in world.cluster.nodes.values() if other is not node]
    _cut_replication(world, node, others[: world.random.choice((1, len(others), len(others)))])
    await _sleep(world, 0.5, 1.8)
    if world.may_die() and world.random.random() < 0.7:
        node.kill()
    else:
        await node.stop()
    await _sleep(world, 0.5, 4.0)
    world.heal_links()
    world.revive(node)


async def slow_network(world: World, node: SimulatedNode) -> None:
    """Delay the traffic between a node and the other nodes by up to 200 ms."""
    for other in world.cluster.nodes.values():
        if other is not node:
            world.universe.network.slow(node.host.name, other.host.name, 0.2)
    await _sleep(world, 2.0, 8.0)
    world.heal_links()


async def slow_disk(world: World, node: SimulatedNode) -> None:
    """Delay a node's flushes by up to a second, and sometimes its other disk operations too."""
    disk = node.host.disk
    healthy = disk.sync_s
    disk.sync_s = 1.0
    disk.call_s = world.random.choice((0.0, 0.0005, 0.005))
    await _sleep(world, 2.0, 8.0)
    disk.sync_s, disk.call_s = healthy, 0.0


async def broken_disk(world: World, node: SimulatedNode) -> None:
    """Fail a disk operation, which stops a node with a single log directory, and then repair the disk."""
    fault = node.host.disk.inject(
        world.random.choice((errno.EIO, errno.ENOSPC)), world.random.choice(("append", "sync", "open"))
    )
    await _sleep(world, 2.0, 6.0)
    node.host.disk.recover(fault)
    # A failed log directory stays offline until a restart.
    if node.node is not None and (node.faults or len(world.directories) > 1):
        await node.stop()
    world.revive(node)


async def jump_clock(world: World, node: SimulatedNode) -> None:
    """Move a node's wall clock by up to an hour from true time, within which current timestamps are still accepted."""
    clock = node.host.clock
    clock.jump(world.random.choice((-3600.0, -5.0, 5.0, 3600.0)) - clock.offset_s)
    await _sleep(world, 0.0, 1.0)


async def kill_a_client(world: World, node: SimulatedNode) -> None:
    """Kill a random client and restart it under the same name."""
    del node
    client = world.random.choice(world.clients)
    if client.is_alive:
        client.kill()
        await _sleep(world, 0.0, 6.0)
        client.revive()


async def change_features(world: World, node: SimulatedNode) -> None:
    """Switch transaction.version between 0 and 2."""
    del node
    level = 2 - world.transaction_version
    update = UpdateFeaturesRequest.FeatureUpdate(
        feature="transaction.version", max_version_level=level, upgrade_type=1 if level else 2
    )
    try:
        response = await world.client.any_broker(UpdateFeaturesRequest(feature_updates=[update]))
    except TRANSIENT_ERRORS:
        return
    world.tell(f"transaction.version {level}: {response.error_code} {response.error_message or ''}")
    if not response.error_code:
        world.transaction_version = level


async def move_logs(world: World, node: SimulatedNode) -> None:
    """Move some of a node's replicas to other log directories."""
    dirs = []
    for path in world.directories:
        wanted = [(topic, index) for topic in (ORDERS, COPIES) for index in range(world.partitions)]
        wanted = [*world.random.sample(wanted, world.random.randrange(len(wanted))), ("__consumer_offsets", 0)]
        asked = AlterReplicaLogDirsRequest.Dir
        dirs.append(asked(path=path, topics=[asked.Topic(name=name, partitions=[index]) for name, index in wanted]))
    try:
        response = await world.client.broker(node.id, AlterReplicaLogDirsRequest(dirs=dirs))
    except TRANSIENT_ERRORS:
        return
    world.tell(f"moves {[(r.topic_name, r.partitions[0].error_code) for r in response.results]}")
    await _sleep(world, 0.0, 0.5)


async def change_voters(world: World, node: SimulatedNode) -> None:
    """Remove a controller from a quorum of at least three, and add it back later. Only one change runs at a time."""
    controllers = _controllers(world)
    if len(controllers) < 3 or world.voters_change or world.has_static_voters:
        return
    world.voters_change = True
    node = node if node in controllers else world.random.choice(controllers)
    directory_id = (await _voters(world)).get(node.id, node.planned.directory_id)
    voter = {"cluster_id": None, "voter_id": node.id, "voter_directory_id": directory_id}
    end = AddRaftVoterRequest.Listener(name="CONTROLLER", host=node.planned.host, port=node.planned.controller_port)
    if await _voters_are_changed(world, RemoveRaftVoterRequest(**voter)):
        world.count("a voter removed")
    await _sleep(world, 0.0, 6.0)
    for _ in range(30):
        if await _voters_are_changed(world, AddRaftVoterRequest(timeout_ms=10_000, listeners=[end], **voter)):
            world.count("a voter added")
            break
        await _sleep(world, 0.5, 1.5)
    world.voters_change = False


async def lose_disk(world: World, node: SimulatedNode) -> None:
    """Replace a node's disk with an empty one while all replicas are in sync. The node gets a new directory ID."""
    controllers = _controllers(world)
    is_spare = len(world.cluster.nodes) > 2 and (node not in controllers or len(controllers) > 2)
    if not is_spare or world.voters_change or node.config.log_dirs[0] != node.planned.directory:
        return
    world.voters_change = True
    before = (await _voters(world)).get(node.id)
    if (node in controllers and before is None) or not await world.may_lose_a_cache(node):
        world.voters_change = False
        return
    world.monitor.replicas.expect_loss(node, of_flushed_data=True)
    node.kill()
    disk = node.host.disk
    disk.remove_tree(node.config.log_dirs[0])
    for name in (PLAN_FILE, f"{node.id}{FORMATTED_MARKER_SUFFIX}"):  # These files remain after `up --data`.
        disk.write_file_atomically(join(parent(node.config.log_dirs[0]), name), b"")
    world.count("a disk was lost")
    await _sleep(world, 0.0, 4.0)
    world.revive(node)
    while node in controllers and not world.has_static_voters and (await _voters(world)).get(node.id) in (before, None):
        world.revive(node)
        await _sleep(world, 0.5, 1.5)
    world.voters_change = False


async def damage_files(world: World, node: SimulatedNode) -> None:
    """Stop or kill a node, then delete a partition directory or flip a bit in a partition log or the metadata log."""
    controllers = _controllers(world)
    if world.voters_change or not await world.may_lose_a_cache(node):
        return
    world.voters_change = True
    world.monitor.replicas.expect_loss(node, of_flushed_data=True)
    if world.random.random() < 0.5:
        await node.stop()
    else:
        node.kill()
    disk = node.host.disk
    paths = [join(root, name) for root in world.directories for name in sorted(disk.list(root))]
    partitions = [path for path in paths if path[-1].isdigit() and METADATA_DIRECTORY not in path]
    has_spare_metadata = node not in controllers or len(controllers) > 2
    if has_spare_metadata and world.random.random() < 0.3:
        world.tell(flip_bit(disk, metadata_directory(node.config), world.random, unchecked_chance=0.0))
    elif partitions and world.random.random() < 0.5:
        world.tell(flip_bit(disk, world.random.choice(partitions), world.random, unchecked_chance=0.0))
    elif partitions:
        path = world.random.choice(partitions)
        world.tell(f"deleted {path}")
        disk.remove_tree(path)
    await _sleep(world, 0.0, 2.0)
    world.revive(node)
    await _sleep(world, 2.0, 4.0)
    world.voters_change = False


async def delete_a_file(world: World, node: SimulatedNode) -> None:
    """Delete any one file of a replica after its node has stopped or crashed, or some seconds before it does."""
    if node.id not in world.brokers or world.voters_change or not await world.may_lose_a_cache(node):
        return
    world.voters_change = True
    world.monitor.replicas.expect_loss(node, of_flushed_data=True)
    is_running = world.random.random() < 0.5
    if not is_running:
        await _end_somehow(world, node)
    paths = [path for path in files_of(node.host.disk) if _REPLICA_FILE.search(path) and METADATA_DIRECTORY not in path]
    segments = [path for path in paths if path.endswith(".log")]
    inactive = [path for path, later in pairwise(segments) if parent(path) == parent(later)]
    if paths:
        path = world.random.choice(world.random.choice((paths, segments, inactive, inactive)) or paths)
        world.tell(f"deleted {path}")
        world.count(f"a {'segment' if path in segments else 'file without records'} was deleted")
        delete_behind_the_broker(node.host.disk, path)
    if is_running:
        await _sleep(world, 0.0, 5.0)
        if node.faults:
            raise Violation(f"a deleted file has stopped {node.host.name}: {node.faults}")
        await _end_somehow(world, node)
    deleted_files(node.host.disk).clear()
    world.revive(node)
    await _sleep(world, 2.0, 4.0)
    world.voters_change = False


async def _end_somehow(world: World, node: SimulatedNode) -> None:
    end = world.random.choice((None, node.kill, node.cut_power))
    await node.stop() if end is None else end()


def _controllers(world: World) -> list[SimulatedNode]:
    return [node for node in world.cluster.nodes.values() if "controller" in node.config.list("process.roles")]


async def _voters(world: World) -> dict[int, bytes]:
    """Return the directory ID of each voter, or an empty dict if DescribeQuorum fails."""
    topic = DescribeQuorumRequest.Topic
    asked = topic(topic_name="__cluster_metadata", partitions=[topic.Partition(partition_index=0)])
    with suppress(*TRANSIENT_ERRORS):
        response = await world.client.any_broker(DescribeQuorumRequest(topics=[asked]))
        if response.topics and not response.topics[0].partitions[0].error_code:
            return {v.replica_id: v.replica_directory_id for v in response.topics[0].partitions[0].current_voters}
    return {}


async def _voters_are_changed(world: World, request: Request) -> bool:
    try:
        response = await world.client.any_broker(request)
    except TRANSIENT_ERRORS:
        return False
    world.tell(f"{type(request).__name__}: {response.error_code} {response.error_message or ''}")
    return response.error_code in (ErrorCode.NONE, ErrorCode.DUPLICATE_VOTER)


FAULTS: tuple[Fault, ...] = (
    kill,
    stop,
    cut_power,
    cut_power_in_a_call,
    kill_while_it_starts,
    pause,
    cut_off,
    cut_one_way,
    cut_off_clients,
    crash_with_unsent_responses,
    isolate_with_writes,
    slow_network,
    slow_disk,
    broken_disk,
    jump_clock,
    kill_a_client,
    change_features,
    change_voters,
    lose_disk,
    restart_quickly,
    restart_all,
    starve_followers,
    diverge,
    compete_for_vote,
    damage_files,
    delete_a_file,
)
UNCLEAN_SHUTDOWNS: frozenset[Fault] = frozenset(
    {kill, cut_power, cut_power_in_a_call, kill_while_it_starts, crash_with_unsent_responses, broken_disk, lose_disk}
)
"""The faults that cause an unclean shutdown."""
TARGETED_FAULTS: tuple[Fault, ...] = (
    isolate_with_writes,
    isolate_with_writes,
    crash_with_unsent_responses,
    restart_quickly,
    starve_followers,
    diverge,
    compete_for_vote,
)
"""The faults that are chosen more often, because each is the only sequence that exposes certain bugs."""
