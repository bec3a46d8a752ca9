"""Lists the operations, and runs them against one fault.

Invariants:
- An operation must finish while the fault lasts, unless the fault blocks a service that the operation needs.
- A block is lifted only after all other operations have finished. The blocked ones must then finish too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import NamedTuple

from tests.sim.progress import groups, logs, neighbours, nodes, partitions, shares, transactions
from tests.sim.progress.actor import Actor
from tests.sim.progress.faults import FAULTS, INTERNAL_TOPICS, Service, Victim
from tests.sim.progress.members import ClassicMember, ConsumerMember, ShareMember, StreamsMember
from tests.sim.progress.world import World

LIMIT_S = 30.0
"""The simulated time in which an operation must finish."""
REPORTED_LINES = 80

METADATA, GROUPS, TRANSACTIONS, SHARES = Service.METADATA, Service.GROUPS, Service.TRANSACTIONS, Service.SHARES
FENCED = (Victim.FENCED,)


class Operation(NamedTuple):
    """One column of the table."""

    run: Callable
    needs: Service
    victims: Collection[Victim] = tuple(Victim)
    """The states of the victim in which the operation applies."""
    is_exclusive: bool = False
    """Whether it disturbs other operations. Such operations run last, one at a time, and not after a block."""
    needs_quorum: bool = False

    def applies_to(self, fault):
        if (self.is_exclusive and fault.blocks) or (self.needs_quorum and not fault.has_quorum):
            return False
        return fault.victim in self.victims


def _column(function, needs=Service.NONE, *, variants=None, **options):
    """Return the operation of a function by name, or one for each set of keyword arguments in `variants`."""
    named = {f"{function.__name__}.{name}": arguments for name, arguments in (variants or {}).items()}
    named = named or {function.__name__: {}}
    return {
        name: Operation(partial(function, **arguments), needs | Service.PARTITIONS, **options)
        for name, arguments in named.items()
    }


def _members(*names):
    types = {"classic": ClassicMember, "consumer": ConsumerMember, "share": ShareMember, "streams": StreamsMember}
    return {name: {"member_type": types[name]} for name in names}


def _either(argument, if_true, if_false):
    return {if_true: {argument: True}, if_false: {argument: False}}


TARGETS = {
    "replace_follower": {"roles": ("first", "victim", "spare")},
    "replace_leader": {"roles": ("spare", "second", "victim")},
    "replace_victim": {"roles": ("first", "second", "spare")},
    "add_replica": {"roles": ("first", "victim", "second", "spare")},
    "remove_victim": {"roles": ("first", "second")},
}
RETENTIONS = {
    "time": {"configs": {"retention.ms": 2_000}},
    "size": {"configs": {"retention.bytes": 1}},
    "active_segment": {"configs": {"retention.ms": 2_000, "segment.ms": 2_000, "internal.segment.bytes": 1 << 20}},
}
POISONS = {"released": {"answer": shares.RELEASE}, "ignored": {"answer": None}}
TRIGGERS = _either("is_automatic", "automatic", "requested")
PROTOCOLS = _either("is_old", "v1", "v2")
ASSIGNED_MEMBERS = _members("classic", "consumer", "streams")

OPERATIONS: dict[str, Operation] = {
    **_column(partitions.produce_with_acks_all),
    **_column(partitions.produce_to_the_last_replica),
    **_column(partitions.produce_below_min_isr, METADATA, victims=FENCED),
    **_column(partitions.produce_beside_a_partition_below_min_isr, victims=FENCED),
    **_column(partitions.produce_during_a_throttled_reassignment, METADATA),
    **_column(partitions.shrink_isr_under_load, METADATA, victims=(Victim.LAGGING, Victim.FENCED)),
    **_column(partitions.lower_min_isr, METADATA, victims=FENCED),
    **_column(partitions.reassign_to, METADATA, variants=TARGETS),
    **_column(
        partitions.end_a_stuck_reassignment,
        METADATA,
        victims=FENCED,
        variants=_either("is_cancelled", "cancel", "replace"),
    ),
    **_column(partitions.elect_preferred_leader, METADATA, variants=TRIGGERS),
    **_column(partitions.elect_unclean_leader, METADATA, victims=FENCED),
    **_column(partitions.create_topic_and_partitions, METADATA),
    **_column(partitions.create_topic_on_all_brokers, METADATA, victims=(Victim.HEALTHY, Victim.FENCED)),
    **_column(partitions.delete_and_recreate_topic, METADATA),
    **_column(logs.delete_records),
    **_column(logs.apply_retention, variants=RETENTIONS),
    **_column(logs.compact_up_to_an_open_transaction, TRANSACTIONS),
    **_column(logs.expire_producer_beside_an_open_transaction),
    **_column(logs.move_replica_to_another_directory, METADATA),
    **_column(groups.commit_beside_an_open_transaction, GROUPS),
    **_column(groups.replace_dead_member, GROUPS, variants=ASSIGNED_MEMBERS),
    **_column(groups.replace_stuck_member, GROUPS, variants=ASSIGNED_MEMBERS),
    **_column(groups.replace_leader_that_never_syncs, GROUPS),
    **_column(groups.rebalance_without_a_pending_member, GROUPS),
    **_column(groups.assign_beside_a_stuck_member, GROUPS | METADATA, variants=_members("consumer", "streams")),
    **_column(groups.assign_added_partition, GROUPS | METADATA, variants=_members("consumer", "streams")),
    **_column(groups.assign_added_partition, GROUPS | METADATA | SHARES, variants=_members("share")),
    **_column(groups.remove_group_of_dead_member, GROUPS, variants=ASSIGNED_MEMBERS),
    **_column(groups.expire_offsets_beside_an_open_transaction, GROUPS),
    **_column(groups.remove_offsets_of_deleted_topics, GROUPS | METADATA),
    **_column(groups.delete_group, GROUPS),
    **_column(transactions.commit_transaction, TRANSACTIONS, variants=PROTOCOLS),
    **_column(transactions.commit_transaction_with_offsets, TRANSACTIONS | GROUPS, variants=PROTOCOLS),
    **_column(transactions.commit_across_leaders, TRANSACTIONS, victims=(Victim.HEALTHY, Victim.FENCED)),
    **_column(transactions.abort_abandoned_transactions, TRANSACTIONS),
    **_column(transactions.fence_producer_with_an_open_transaction, TRANSACTIONS),
    **_column(
        transactions.commit_beside_an_unavailable_partition,
        TRANSACTIONS | METADATA,
        victims=FENCED,
        variants=_either("is_offline", "offline", "below_min_isr"),
    ),
    **_column(transactions.commit_to_two_unavailable_partitions, TRANSACTIONS | METADATA, victims=FENCED),
    **_column(transactions.expire_transactional_id_beside_an_open_transaction, TRANSACTIONS),
    **_column(shares.start_share_group, GROUPS | SHARES),
    **_column(shares.redeliver_records_of_stuck_member, GROUPS | SHARES),
    **_column(shares.archive_poison_record, GROUPS | SHARES, variants=POISONS),
    **_column(shares.delete_share_group_of_dead_member, GROUPS | SHARES),
    **_column(transactions.complete_transaction_after_rejected_writes, is_exclusive=True, victims=FENCED),
    **_column(nodes.keep_healthy_leaders, is_exclusive=True, needs_quorum=True),
    **_column(nodes.restart_last_running_replica, is_exclusive=True, victims=FENCED),
    **_column(nodes.restart_broker, is_exclusive=True, variants=_either("is_clean", "stop", "power_cut")),
    **_column(nodes.replace_voter, is_exclusive=True, needs_quorum=True),
    **_column(nodes.fail_over_controller, is_exclusive=True, needs_quorum=True),
}


class NoProgress(AssertionError):
    """An operation has failed, or has not finished in time."""


def select(fault_name, only=()):
    """Return the operations that apply to a fault, and whose names start with one of `only` if it is not empty."""
    fault = FAULTS[fault_name]
    return {
        name: operation
        for name, operation in OPERATIONS.items()
        if name.startswith(tuple(only) or "") and operation.applies_to(fault)
    }


def run(fault_name, seed=0, only=()):
    """Run the operations that `select` returns under a fault. Return the world, or raise NoProgress."""
    world = World(FAULTS[fault_name], seed)
    chosen = select(fault_name, only)
    try:
        assert chosen, f"none of the operations {only} applies to {fault_name}"
        world.universe.run(_Row(world, chosen).run(), limit_s=10 * LIMIT_S)
        if world.universe.failures:
            raise NoProgress(f"unhandled errors: {world.universe.failures}")
    except Exception as error:
        replay = f"python -m tests.sim.progress --fault {fault_name} --seed {seed}"
        if only:
            replay += f" --only {' '.join(only)}"
        error.add_note(f"{world.universe.event_log(REPORTED_LINES)}\nreplay: {replay}")
        raise
    finally:
        world.universe.close()
    return world


class _Row:
    """The run of some operations under one fault."""

    def __init__(self, world, operations):
        self._world = world
        self._operations = operations
        is_busy = world.fault.has_neighbours  # A delay would let a timer fire before the operation's neighbour starts.
        self._actors = {
            name: Actor(world, name, may_be_delayed=not (op.is_exclusive or is_busy)) for name, op in operations.items()
        }
        self._neighbour = Actor(world, "neighbour")
        self._tasks = {}

    async def run(self):
        world, fault = self._world, self._world.fault
        operator = Actor(world, "operator")
        await world.cluster.start()
        compacted = {"cleanup.policy": "compact"}
        await asyncio.gather(
            *(operator.create_topic(name=name, configs=compacted) for name in INTERNAL_TOPICS.values())
        )
        if fault.has_quorum:
            world.observer = world.standby_controllers()[-1]
            await nodes.remove_voter(operator, world.observer)
        if fault.has_neighbours:
            await neighbours.start(self._neighbour)

        self._tasks = {name: asyncio.create_task(self._perform(name)) for name in self._operations}
        preparing = {name: asyncio.create_task(actor.is_prepared.wait()) for name, actor in self._actors.items()}
        await self._finish(preparing, "before the fault")
        # A late report of a directory changes the partition's epoch, which would also repair a forgotten ISR change.
        await operator.require("all replicas have directories", world.has_assigned_directories)
        world.universe.log(f"FAULT {fault.name}, victim {world.victim}, replicas {world.replicas}")
        await fault.begin(operator)
        world.fault_began_s = world.universe.elapsed_s

        exclusive = [name for name, operation in self._operations.items() if operation.is_exclusive]
        blocked = [name for name, operation in self._operations.items() if operation.needs & fault.blocks]
        unblocked = [name for name in self._operations if name not in (*exclusive, *blocked)]
        self._release(blocked)
        await self._finish(self._release(unblocked), "during the fault")
        if fault.blocks:
            await asyncio.sleep(world.fault_began_s + fault.block_s - world.universe.elapsed_s)
            world.universe.log("the block is lifted")
            await fault.unblock(operator)
            await self._finish(self._release(blocked), "after the block")
        for name in exclusive:
            await self._finish(self._release([name]), "during the fault")

    def _release(self, names):
        """Let operations continue after their preparation, and return their tasks."""
        for name in names:
            self._actors[name].may_continue.set()
        return {name: self._tasks[name] for name in names}

    async def _perform(self, name):
        actor = self._actors[name]
        try:
            await self._operations[name].run(actor)
            self._world.universe.log(f"{name} has finished")
            actor.raise_background_errors()
        finally:
            for task in actor.tasks:
                task.cancel()

    async def _finish(self, tasks, when):
        if tasks:
            await asyncio.wait(tasks.values(), timeout=LIMIT_S)
        self._neighbour.raise_background_errors()
        problems = []
        for name, actor in self._actors.items():
            if self._tasks[name].done() and (error := self._tasks[name].exception()):
                problems.append(f"{name}: {error!r}")
            elif name in tasks and not tasks[name].done():
                problems.append(f"{name} waits until {actor.waits_for} (last error: {actor.last_error or 'none'})")
        if problems:
            raise NoProgress("\n  ".join([f"{self._world.fault.name}: no progress {when}", *problems]))
