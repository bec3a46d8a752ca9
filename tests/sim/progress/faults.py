"""Defines the persistent faults, each with its effect on an Apache Kafka cluster.

A fault is never healed. If it blocks a service, only that block is lifted, and a node stays faulty.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable
from enum import Enum, Flag, auto
from functools import partial
from typing import NamedTuple

from blumfeld.testing.simulation.cluster import PORT
from tests.sim.full_disk.capacity import leave_free
from tests.sim.progress.world import DIRECTORIES, OFFSETS, SHARE_STATE, TRANSACTIONS


class Victim(Enum):
    """What a fault makes of the broker that it affects."""

    HEALTHY = auto()
    IMPAIRED = auto()
    """It stays unfenced, and some of its replicas may leave the ISR."""
    LAGGING = auto()
    """It stays unfenced, and leaves the ISR of a partition that is under load."""
    FENCED = auto()


class Service(Flag):
    """The logs that an operation must be able to write."""

    NONE = 0
    METADATA = auto()
    GROUPS = auto()
    TRANSACTIONS = auto()
    SHARES = auto()
    PARTITIONS = auto()
    """The partitions of which the victim is a replica. Every operation needs them."""


INTERNAL_TOPICS = {Service.GROUPS: OFFSETS, Service.TRANSACTIONS: TRANSACTIONS, Service.SHARES: SHARE_STATE}
COORDINATORS = Service.GROUPS | Service.TRANSACTIONS | Service.SHARES


class Fault(NamedTuple):
    """One row of the table. Its functions are coroutine functions that take an `Actor`."""

    name: str
    begin: Callable
    victim: Victim = Victim.HEALTHY
    hits_leader: bool = False
    """Whether the victim leads the partitions and is the coordinator. Otherwise it is their follower."""
    blocks: Service = Service.NONE
    unblock: Callable | None = None
    block_s: float = 9.0
    """The minimum duration of the block, in which every timer that an operation waits for must expire."""
    has_quorum: bool = False
    """Whether the cluster has several controllers, which makes a run much more expensive."""
    has_neighbours: bool = False
    """Whether other clients keep the operations' coordinators, logs and groups busy."""


# Brokers


async def do_nothing(actor):
    pass


async def kill(actor):
    actor.world.nodes[actor.world.victim].kill()


async def cut_power(actor):
    actor.world.nodes[actor.world.victim].cut_power()


async def pause(actor):
    actor.world.nodes[actor.world.victim].host.pause()


async def slow_replication(actor):
    """Let the victim fetch about once a second. With replica.fetch.max.bytes, it gets one large batch each time."""
    world = actor.world
    for broker in world.healthy:
        world.universe.network.slow(world.nodes[world.victim].host.name, world.nodes[broker].host.name, 0.8)


async def cut_replication(actor):
    actor.world.cut([actor.world.victim], actor.world.healthy, port=PORT)


async def drop_requests_to_controllers(actor):
    actor.world.cut([actor.world.victim], actor.world.controllers)


async def drop_responses_of_controllers(actor):
    actor.world.cut(actor.world.controllers, [actor.world.victim])


async def slow_down_disk(actor):
    actor.world.nodes[actor.world.victim].host.disk.sync_s = 0.5


async def fail_log_directory(actor):
    """Fail the one of the victim's two log directories that has the offsets topic."""
    disk = actor.world.nodes[actor.world.victim].host.disk
    [directory] = (path for path in DIRECTORIES if f"{OFFSETS}-0" in disk.list(path))
    disk.inject(errno.EIO, path=directory, times=None)


async def fill_disk(actor):
    leave_free(actor.world.nodes[actor.world.victim].host.disk, 0)


# Controllers


def _choose_controller(world, *, is_active):
    world.faulty_controller = world.active_controller() if is_active else world.standby_controllers()[0]
    return world.nodes[world.faulty_controller]


async def kill_standby_controller(actor):
    _choose_controller(actor.world, is_active=False).kill()


async def cut_power_of_active_controller(actor):
    _choose_controller(actor.world, is_active=True).cut_power()


async def deafen_controller(actor, *, is_active):
    """Drop what the other controllers send to one of them. Brokers still reach it."""
    world = actor.world
    deaf = _choose_controller(world, is_active=is_active).id
    world.cut([other for other in world.controllers if other != deaf], [deaf])


async def fail_disk_of_active_controller(actor):
    _choose_controller(actor.world, is_active=True).host.disk.inject(errno.EIO, times=None)


async def kill_two_voters(actor):
    actor.world.nodes[actor.world.standby_controllers()[-1]].kill()
    await cut_power_of_active_controller(actor)


async def cut_replication_without_quorum(actor):
    await kill_two_voters(actor)
    await cut_replication(actor)


async def restart_one_voter(actor):
    world = actor.world
    [killed] = (world.nodes[node_id] for node_id in world.standby_controllers() if world.nodes[node_id].node is None)
    killed.start()


# The writes of coordinators


async def set_min_isr(actor, replicas):
    for service in actor.world.fault.blocks:
        await actor.configure(INTERNAL_TOPICS[service], {"min.insync.replicas": replicas})


async def reject_writes(actor):
    """Shrink the ISR of internal topics below its minimum, so that every append is rejected."""
    world = actor.world
    await set_min_isr(actor, 3)
    await kill(actor)
    await actor.require("the victim is fenced", lambda: world.victim not in world.partition(OFFSETS).isr)


async def hold_writes(actor):
    """Keep appends uncommitted. Further appends are rejected once the victim has left the ISR."""
    await set_min_isr(actor, 3)
    await cut_replication(actor)


async def reject_writes_repeatedly(actor):
    async def alternate():
        while True:
            await asyncio.sleep(actor.world.random.uniform(1.0, 3.0))
            await set_min_isr(actor, 2)
            await asyncio.sleep(actor.world.random.uniform(0.0, 0.3))
            await set_min_isr(actor, 3)

    await reject_writes(actor)
    actor.in_background(alternate())


async def accept_writes(actor):
    for task in actor.tasks:
        task.cancel()
    await set_min_isr(actor, 2)


_in_quorum = partial(Fault, has_quorum=True)
_blocking = partial(Fault, victim=Victim.FENCED, unblock=accept_writes)
_ROWS = (
    Fault("no_cluster_fault", do_nothing),
    Fault("follower_is_down", kill, Victim.FENCED),
    Fault("follower_is_paused", pause, Victim.FENCED),
    Fault("follower_is_slow", slow_replication, Victim.LAGGING),
    Fault("follower_cannot_fetch", cut_replication, Victim.LAGGING),
    Fault("follower_hears_no_controller", drop_responses_of_controllers, Victim.FENCED),
    Fault("follower_has_a_slow_disk", slow_down_disk, Victim.IMPAIRED),
    Fault("follower_has_a_failed_directory", fail_log_directory, Victim.IMPAIRED),
    _in_quorum("leader_is_down", kill, Victim.FENCED, hits_leader=True),
    Fault("leader_has_no_power", cut_power, Victim.FENCED, hits_leader=True),
    Fault("leader_reaches_no_controller", drop_requests_to_controllers, Victim.FENCED, hits_leader=True),
    Fault("leader_has_a_failed_directory", fail_log_directory, Victim.IMPAIRED, hits_leader=True),
    Fault("leader_has_a_full_disk", fill_disk, Victim.IMPAIRED, hits_leader=True),
    _in_quorum("standby_controller_is_down", kill_standby_controller),
    _in_quorum("standby_controller_hears_no_voter", partial(deafen_controller, is_active=False)),
    _in_quorum("active_controller_has_no_power", cut_power_of_active_controller),
    _in_quorum("active_controller_hears_no_voter", partial(deafen_controller, is_active=True)),
    _in_quorum("active_controller_has_a_failed_disk", fail_disk_of_active_controller),
    _in_quorum("quorum_has_no_majority", kill_two_voters, blocks=Service.METADATA, unblock=restart_one_voter),
    _in_quorum(
        "isr_changes_cannot_be_committed",
        cut_replication_without_quorum,
        Victim.LAGGING,
        blocks=Service.PARTITIONS,
        block_s=18.0,  # The lag time and the timeout of AlterPartition.
        unblock=restart_one_voter,
    ),
    _blocking("writes_are_rejected", reject_writes, blocks=COORDINATORS),
    _blocking("writes_of_a_new_coordinator_are_rejected", reject_writes, hits_leader=True, blocks=COORDINATORS),
    _blocking("group_writes_are_rejected", reject_writes, blocks=Service.GROUPS),
    _blocking("transaction_writes_are_rejected", reject_writes, blocks=Service.TRANSACTIONS),
    _blocking("share_writes_are_rejected", reject_writes, blocks=Service.SHARES),
    _blocking("writes_are_rejected_repeatedly", reject_writes_repeatedly, blocks=COORDINATORS),
    _blocking("writes_stay_uncommitted", hold_writes, victim=Victim.LAGGING, blocks=COORDINATORS),
    Fault("neighbours_are_busy", do_nothing, has_neighbours=True),
    Fault("busy_leader_has_no_power", cut_power, Victim.FENCED, hits_leader=True, has_neighbours=True),
)
FAULTS = {fault.name: fault for fault in _ROWS}
