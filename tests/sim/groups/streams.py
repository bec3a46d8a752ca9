"""Simulates Kafka Streams threads and checks their task assignments.

Each process has two threads. They share state directories, so they must never own the same task.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Any

from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.group.streams.group import StreamsGroup
from blumfeld.coordinator.group.streams.topics import ConfiguredTopology, configure
from blumfeld.coordinator.group.streams.topology import Topology
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest, TaskIds
from tests.coordinator.group.streams.members import subtopology, topology
from tests.sim.groups.clients import HEARTBEAT_MS, REBALANCE_MS, Reader, Subscription
from tests.sim.transactions.checks import require

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tests.sim.groups.world import World

GROUP = "s"
INTERNAL = ("s-again", "s-changes")
TOPOLOGIES = (
    topology(subtopology("0", "orders", "users")),
    topology(
        subtopology("0", "users", sinks=("s-again",)),
        subtopology("1", repartition=("s-again",), changelogs=("s-changes",)),
    ),
)

Task = tuple[str, int]


class Thread(Reader):
    """A member of a streams group, with one heartbeat in flight at a time."""

    NAME_PREFIX = "thread"

    def __init__(self, world: World, index: int, runs: Any) -> None:
        super().__init__(world, f"{self.NAME_PREFIX}{index}", GROUP, Subscription(()), None)
        self.process = f"process{index // 2}"
        self.runs = runs
        self.topology = Topology.from_request(runs)
        self.member_id = ""
        self.epoch = 0
        self.active: frozenset[Task] = frozenset()
        self.standby: frozenset[Task] = frozenset()
        self._wanted = (self.active, self.standby)
        self._reported: object = None

    def identity(self) -> tuple[str, int]:
        return self.member_id, self.epoch

    def begin(self) -> None:
        super().begin()
        self.member_id = f"{self.name}-{self.incarnation}"
        self._abandon()
        self._send_heartbeat()

    def die(self) -> None:
        super().die()
        self.active = self.standby = frozenset()

    def _abandon(self) -> None:
        self.positions = {}
        self.epoch, self.active, self.standby, self._reported = 0, frozenset(), frozenset(), None

    def leave(self) -> None:
        self.incarnation += 1
        request = StreamsGroupHeartbeatRequest(
            group_id=self.group_id, member_id=self.member_id, member_epoch=-1, endpoint_information_epoch=0
        )

        def gone() -> None:
            self.ask(self._heartbeat(request), lambda _: None)
            self.die()

        if self.epoch > 0:
            self.commit(gone)
        else:
            gone()

    def _heartbeat(self, request: StreamsGroupHeartbeatRequest) -> Callable[..., Any]:
        client = Client(self.name, "/127.0.0.1")
        return lambda machine, ticket, now: machine.streams.heartbeat(request, client, ticket, now)

    def _send_heartbeat(self) -> None:
        request = StreamsGroupHeartbeatRequest(
            group_id=self.group_id, member_id=self.member_id, member_epoch=self.epoch, endpoint_information_epoch=0
        )
        if self.epoch == 0:
            request.rebalance_timeout_ms, request.process_id, request.topology = REBALANCE_MS, self.process, self.runs
        has = (self.active, self.standby)
        if self.epoch == 0 or has != self._reported:
            request.active_tasks, request.standby_tasks, request.warmup_tasks = (
                _ids(self.active),
                _ids(self.standby),
                [],
            )
        self._reported = has

        def on_response(response: Any) -> None:
            self._handle_heartbeat_response(response)
            self.later(0 if self.epoch == 0 and self._reported is None else HEARTBEAT_MS, self._send_heartbeat)

        self.ask(self._heartbeat(request), on_response)

    def _handle_heartbeat_response(self, beat: Any) -> None:
        if beat is None or isinstance(beat, ErrorCode):
            self._reported = None
            return
        response = beat.response
        error = ErrorCode(response.error_code)
        if error is not ErrorCode.NONE:
            self.world.count("fenced")
            self.world.note(self, "is fenced:", error.name, response.error_message)
            self._abandon()
            return
        for topic in beat.missing:
            self.world.after(self.world.random.randrange(100), partial(self._make, topic.name, topic.num_partitions))
        self.epoch = response.member_epoch
        if response.active_tasks is not None:
            self._move_to(_tasks(response.active_tasks), _tasks(response.standby_tasks))

    def _make(self, name: str, partitions: int) -> None:
        """Create a missing internal topic, as the broker does."""
        if self.world.topics.topic(name) is None:
            self.world.count("internal topic created")
            self.world.topics.put(name, partitions)

    def _move_to(self, active: frozenset[Task], standby: frozenset[Task]) -> None:
        """Revoke tasks after a delay, then take the tasks of the latest assignment."""
        self._wanted = (active, standby)
        too_much = (self.active - active) | (self.standby - standby)

        def revoked() -> None:
            self.active, self.standby = self._wanted
            topic_partitions = self._places(self.active)
            for topic_partition in self.positions.keys() - topic_partitions:
                del self.positions[topic_partition]
            self.own(sorted(topic_partitions - self.positions.keys()))

        if not too_much:
            revoked()
            return
        epoch = self.epoch
        slow = self.world.should_inject("slow revocation")
        self.later(
            2 * REBALANCE_MS if slow else self.world.random.randrange(200),
            lambda: self.commit(revoked) if self.epoch == epoch else None,
        )

    def _places(self, tasks: frozenset[Task]) -> set[tuple[bytes, int]]:
        """Return the input partitions of the given active tasks."""
        return {
            (topic.id, partition)
            for name, partition in tasks
            for read, reader in self.topology.readers.items()
            if reader == name and (topic := self.world.topics.topic(read)) is not None
            if partition < topic.partition_count
        }


def _ids(tasks: frozenset[Task]) -> list[TaskIds]:
    names = sorted({name for name, _ in tasks})
    return [TaskIds(subtopology_id=name, partitions=sorted(p for n, p in tasks if n == name)) for name in names]


def _tasks(ids: Sequence[TaskIds]) -> frozenset[Task]:
    return frozenset((some.subtopology_id, partition) for some in ids for partition in some.partitions)


def check_group(group: StreamsGroup) -> None:
    """Check that no active task has two owners and that no task appears twice in one process."""
    active: dict[Task, str] = {}
    in_process: dict[tuple[str, Task], str] = {}
    for member in group.members.values():
        for owned in (member.owned, member.revoking):
            for role, tasks in (("active", owned.active), ("copy", owned.standby)):
                for task in ((name, partition) for name, partitions in tasks.items() for partition in partitions):
                    if role == "active":
                        other = active.setdefault(task, member.member_id)
                        require(
                            other == member.member_id, f"task {task} is owned by both {other} and {member.member_id}"
                        )
                    other = in_process.setdefault((member.process_id, task), member.member_id)
                    require(other == member.member_id, f"task {task} is twice in {member.process_id}")
    require(active == group.active, "the index of active tasks differs from the members' assignments")


def check_converged(world: World, threads: list[Thread], standbys: int) -> None:
    """Check that each task runs on exactly one thread and has the expected number of standbys."""
    if not threads:
        return
    state = {thread.name: (sorted(thread.active), sorted(thread.standby)) for thread in threads}
    found = configure(threads[0].topology, world.topics)
    counts = found.task_counts if found.is_ready else ConfiguredTopology().task_counts
    wanted = Counter({(name, partition): 1 for name, count in counts.items() for partition in range(count)})
    require(
        Counter(task for thread in threads for task in thread.active) == wanted,
        f"the active tasks did not converge: {state}",
    )
    copies = min(standbys, len({thread.process for thread in threads}) - 1)
    expected = Counter({task: copies for task in wanted if copies and task[0] in found.stateful})
    require(
        Counter(task for thread in threads for task in thread.standby) == expected,
        f"the standby tasks are wrong: {state}",
    )
    loads = [len(thread.active) for thread in threads]
    require(max(loads) - min(loads) <= len(threads), f"the assignment is unbalanced: {state}")
