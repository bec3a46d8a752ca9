"""The share group service, which keeps group membership and share partition state consistent.

Each change of share state has three steps: the group coordinator records the intended change, the share coordinator
performs it, and the group coordinator records the result. After a failover, the new group coordinator continues from
these records. Partitions are assigned only after their state is initialized.

Unlike in Apache Kafka, a joining member briefly waits for the initialization, so that it receives partitions with its
first heartbeat instead of its second.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from copy import copy
from typing import TYPE_CHECKING, Final, TypeAlias, TypeVar

from blumfeld.concurrency import budgets
from blumfeld.concurrency.awaitables import Reply
from blumfeld.concurrency.time_slicing import yield_every
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.share import states as state_changes
from blumfeld.coordinator.group.share.group import NO_STATES, ShareGroup, StatePartitionMetadata, StateTopic
from blumfeld.coordinator.group.share.groups import JOINING_EPOCH, LEAVING_EPOCH, describe_error, heartbeat_error
from blumfeld.coordinator.runtime.decision import Completion, Decision
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsResponse
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsResponse

if TYPE_CHECKING:
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
    from blumfeld.coordinator.group.group_metadata_manager import GroupMachine
    from blumfeld.coordinator.group.member import Client
    from blumfeld.coordinator.runtime.shard import RequestTicket
    from blumfeld.coordinator.share.machine import SummaryResult
    from blumfeld.coordinator.share.persister import SharePersister
    from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
    from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
    from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeResponse
    from blumfeld.protocol.messages.share_group_heartbeat import (
        ShareGroupHeartbeatRequest,
        ShareGroupHeartbeatResponse,
    )

_log = logging.getLogger("blumfeld.coordinator.share_groups")

R = TypeVar("R")
_Altered: TypeAlias = AlterShareGroupOffsetsResponse.Topic.Partition

JOIN_WAIT_S: Final = 1.0


class ShareGroupCoordinator:
    """The coordinator of the share groups whose `__consumer_offsets` partitions this broker leads.

    Args:
        groups: The group coordinator, which stores the membership.
        states: The client for the share coordinators, which store the partition state.
        replicas: The source of topic metadata.
    """

    def __init__(self, groups: GroupCoordinator, states: SharePersister, replicas: ReplicaManager) -> None:
        self._groups = groups
        self._states = states
        self._replicas = replicas
        self._initializations: dict[str, asyncio.Task[None]] = {}
        """The running initialization task of each group."""

    async def stop(self) -> None:
        """Cancel all running initializations of share state. Each group's next coordinator restarts the work."""
        tasks = list(self._initializations.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    # --- Membership ---

    def heartbeat(self, request: ShareGroupHeartbeatRequest, client: Client) -> Reply[ShareGroupHeartbeatResponse]:
        """Handle ShareGroupHeartbeat, and start creating share state for the group's partitions that have none."""
        invalid = _validation_error(request)
        if invalid is not None:
            return heartbeat_error(ErrorCode.INVALID_REQUEST, invalid)
        reply = self._heartbeat(request, client)
        if isinstance(reply, asyncio.Future):
            reply.add_done_callback(lambda _: self._start_initialization(request.group_id))
        else:
            self._start_initialization(request.group_id)
        may_initialize = isinstance(reply, asyncio.Future) or request.group_id in self._initializations
        return self._join(request, client, reply) if request.member_epoch == JOINING_EPOCH and may_initialize else reply

    def _heartbeat(
        self, request: ShareGroupHeartbeatRequest, client: Client
    ) -> ShareGroupHeartbeatResponse | asyncio.Future[ShareGroupHeartbeatResponse]:
        return self._submit(
            request.group_id,
            lambda machine, ticket, now_ms: machine.share.heartbeat(request, client, ticket, now_ms),
            heartbeat_error,
        )

    async def _join(
        self, request: ShareGroupHeartbeatRequest, client: Client, reply: Reply[ShareGroupHeartbeatResponse]
    ) -> ShareGroupHeartbeatResponse:
        """Handle the heartbeat of a member that joins a share group.

        If the share state of some partitions is being initialized, wait briefly and process the heartbeat again. The
        response can then assign those partitions to the member.
        """
        response = await reply if isinstance(reply, Awaitable) else reply
        initialization = self._initializations.get(request.group_id)
        if response.error_code or initialization is None:
            return response
        await asyncio.wait([initialization], timeout=JOIN_WAIT_S)
        second = copy(request)
        second.member_epoch = response.member_epoch
        second_reply = self._heartbeat(second, client)
        return await second_reply if isinstance(second_reply, asyncio.Future) else second_reply

    def _start_initialization(self, group_id: str) -> None:
        """Start a task that creates the share state of the group's partitions that are marked as initializing.

        Do nothing if such a task is already running for the group.
        """
        group = self._read(group_id, lambda machine: machine.share.group(group_id))
        if group is None or not group.states.initializing or group_id in self._initializations:
            return
        task = asyncio.get_running_loop().create_task(self._initialize(group_id, group.epoch, group.states))
        self._initializations[group_id] = task
        task.add_done_callback(lambda _: self._initializations.pop(group_id))

    async def _initialize(self, group_id: str, epoch: int, states: StatePartitionMetadata) -> None:
        """Create the missing share state, and record the partitions for which that has succeeded.

        A topic that is new to the group follows share.auto.offset.reset. A partition that is added later starts at
        offset 0, so that the group misses none of its records (KAFKA-20742). A new topic is recorded only as a whole,
        because the next attempt would take its remaining partitions for added ones.
        """
        keys = _keys(group_id, state_changes.never_initialized(states).items())
        starts = {key: 0 if key.topic_id in states.initialized else -1 for key in keys}
        failed: dict[bytes, set[int]] = {}
        async for key, result in yield_every(
            (await self._states.initialize(starts, epoch)).items(), budgets.SHARE_INITIALIZE_PARTITIONS
        ):
            if result.error_code:
                _log.warning(
                    "Group %s could not initialize the share state of %s: %s", group_id, key.text, result.error_message
                )
                failed.setdefault(key.topic_id, set()).add(key.partition)
        topics = {
            topic_id: topic._replace(partitions=initialized)
            for topic_id, topic in states.initializing.items()
            if topic_id in states.initialized or topic_id not in failed
            if (initialized := topic.partitions - failed.get(topic_id, frozenset()))
        }
        await self._write(group_id, lambda machine: machine.share.mark_initialized(group_id, topics))

    # --- Administration ---

    def describe(self, group_ids: Iterable[str]) -> list[ShareGroupDescribeResponse.Group]:
        """Return the ShareGroupDescribe result for each group."""

        def describe_one(group_id: str) -> ShareGroupDescribeResponse.Group:
            return self._groups.runtime.read(
                self._groups.partition_for(group_id),
                lambda machine: machine.share.describe(group_id),
                lambda error: describe_error(group_id, error),
            )

        return [describe_one(group_id) for group_id in group_ids]

    def partitions(self, group_id: str) -> dict[bytes, StateTopic] | ErrorCode:
        """Return a group's initialized partitions by topic ID, or an error code."""
        error = ErrorCode.NONE

        def make_error(cause: ErrorCode) -> ShareGroup | None:
            nonlocal error
            error = cause
            return None

        index = self._groups.partition_for(group_id)
        group = self._groups.runtime.read(index, lambda machine: machine.share.group(group_id), make_error)
        return error or ({} if group is None else dict(group.states.initialized))

    async def summarize(self, keys: Sequence[ShareKey]) -> dict[ShareKey, SummaryResult]:
        """Read the state summary of each given share partition."""
        return await self._states.summarize(list(keys))

    async def alter_offsets(self, request: AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse:
        """Handle AlterShareGroupOffsets, which sets the start offsets of an empty group."""
        group_id = request.group_id
        response = AlterShareGroupOffsetsResponse(error_code=ErrorCode.NONE, responses=[])
        starts: dict[ShareKey, int] = {}
        partition_results: dict[ShareKey, _Altered] = {}
        topics: dict[bytes, StateTopic] = {}
        for request_topic in request.topics:
            topic = self._replicas.image.topics.get(request_topic.topic_name)
            result = AlterShareGroupOffsetsResponse.Topic(
                topic_name=request_topic.topic_name, topic_id=bytes(16) if topic is None else topic.id, partitions=[]
            )
            response.responses.append(result)
            for partition in request_topic.partitions:
                index = partition.partition_index
                partition_result = _Altered(partition_index=index, error_code=ErrorCode.NONE)
                result.partitions.append(partition_result)
                if topic is None or index not in topic.partitions:
                    _set_error(partition_result, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                    continue
                key = ShareKey(group_id, topic.id, index)
                starts[key], partition_results[key] = partition.start_offset, partition_result
                existing = topics.get(topic.id, StateTopic(topic.name, frozenset()))
                topics[topic.id] = existing._replace(partitions=existing.partitions | {index})

        def write_intent(machine: GroupMachine, ticket: RequestTicket[int | RequestRejected], _: int) -> Decision:
            group = machine.share.group(group_id)
            if group is None and (group_id in machine.groups or group_id in machine.modern):
                return _rejection(ticket, ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a share group.")
            if group is not None and group.members:
                return _rejection(ticket, ErrorCode.NON_EMPTY_GROUP)
            changed = state_changes.mark_initializing(NO_STATES if group is None else group.states, topics)
            return machine.share.change_states(
                group_id, changed, Completion(ticket, 1 if group is None else group.epoch)
            )

        epoch = await self._submit_and_wait(group_id, write_intent)
        if isinstance(epoch, RequestRejected):
            return _alter_error(epoch)
        initialized: dict[bytes, set[int]] = {}
        for key, outcome in (await self._states.initialize(starts, epoch)).items():
            if outcome.error_code:
                _set_error(partition_results[key], ErrorCode(outcome.error_code))
            else:
                initialized.setdefault(key.topic_id, set()).add(key.partition)
        moved = {i: topics[i]._replace(partitions=frozenset(parts)) for i, parts in initialized.items()}
        written = await self._write(group_id, lambda machine: machine.share.mark_initialized(group_id, moved))
        return _alter_error(written) if isinstance(written, RequestRejected) else response

    async def delete_offsets(self, request: DeleteShareGroupOffsetsRequest) -> DeleteShareGroupOffsetsResponse:
        """Handle DeleteShareGroupOffsets by deleting the group's share state for every partition of the given topics.

        The group must have no members. As in Apache Kafka, the response lists the deleted topics before the rejected
        ones, and lists no topics at all if the group has never had share state.
        """
        group_id = request.group_id
        rejected: list[DeleteShareGroupOffsetsResponse.Topic] = []
        topic_names: dict[bytes, str] = {}
        keys: list[ShareKey] = []

        def write_intent(machine: GroupMachine, ticket: RequestTicket[int | RequestRejected], _: int) -> Decision:
            try:
                group = machine.share.get_or_raise(group_id)
            except RequestRejected as rejection:
                return _rejection(ticket, rejection.error, rejection.message)
            if group.members:
                return _rejection(ticket, ErrorCode.NON_EMPTY_GROUP)
            if not group.has_states_record:
                return Decision(responses=[Completion(ticket, group.epoch)], await_commit=True)
            for request_topic in request.topics:
                topic = self._replicas.image.topics.get(request_topic.topic_name)
                if topic is None:
                    rejected.append(_deleted(request_topic.topic_name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
                elif topic.id not in group.states.initialized and topic.id not in group.states.deleting:
                    text = "There is no offset information to delete."
                    rejected.append(_deleted(topic.name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, text))
                else:
                    topic_names[topic.id] = topic.name
                    keys.extend(ShareKey(group_id, topic.id, index) for index in topic.partitions)
            changed = state_changes.mark_deleting(group.states, topic_names)
            return machine.share.change_states(group_id, changed, Completion(ticket, group.epoch))

        intent = await self._submit_and_wait(group_id, write_intent)
        if isinstance(intent, RequestRejected):
            return DeleteShareGroupOffsetsResponse(error_code=intent.error, error_message=intent.message, responses=[])
        failed = await self._delete_partitions(group_id, keys)
        deleted = [
            _deleted(name, failed.get(topic_id, ErrorCode.NONE), topic_id=topic_id)
            for topic_id, name in topic_names.items()
        ]
        return DeleteShareGroupOffsetsResponse(error_code=ErrorCode.NONE, responses=[*deleted, *rejected])

    async def delete_state(self, group_id: str) -> ErrorCode:
        """Delete all share state of a group, before the group itself is deleted."""
        keys: list[ShareKey] = []

        def write_intent(machine: GroupMachine, ticket: RequestTicket[int | RequestRejected], _: int) -> Decision:
            group = machine.share.group(group_id)
            if group is None:
                return Decision(responses=[Completion(ticket, 0)])
            if group.members:
                return _rejection(ticket, ErrorCode.NON_EMPTY_GROUP)
            existing = (*group.states.initialized.items(), *group.states.initializing.items())
            topic_names = {topic_id: topic.name for topic_id, topic in existing} | dict(group.states.deleting)
            for topic_id in topic_names:
                topic = self._replicas.image.topics.get_by_id(topic_id)
                keys.extend(ShareKey(group_id, topic_id, index) for index in (topic.partitions if topic else ()))
            changed = state_changes.mark_deleting(group.states, topic_names)
            return machine.share.change_states(group_id, changed, Completion(ticket, group.epoch))

        intent = await self._submit_and_wait(group_id, write_intent)
        if isinstance(intent, RequestRejected):
            return intent.error
        return next(iter((await self._delete_partitions(group_id, keys)).values()), ErrorCode.NONE)

    async def _delete_partitions(self, group_id: str, keys: list[ShareKey]) -> dict[bytes, ErrorCode]:
        """Delete the state of the given share partitions. Return the error of each topic that failed."""
        failed: dict[bytes, ErrorCode] = {}
        for key, result in (await self._states.delete(keys)).items():
            if result.error_code:
                failed[key.topic_id] = ErrorCode(result.error_code)
        deleted_topic_ids = {key.topic_id for key in keys} - failed.keys()

        def write(machine: GroupMachine) -> Decision:
            group = machine.share.group(group_id)
            states = NO_STATES if group is None else group.states
            return (
                machine.share.change_states(group_id, state_changes.remove_topics(states, deleted_topic_ids))
                if group
                else Decision()
            )

        written = await self._write(group_id, write)
        if isinstance(written, RequestRejected):
            failed.update(dict.fromkeys(deleted_topic_ids, written.error))
        return failed

    # --- Access to the runtime ---

    def _read(self, group_id: str, query: Callable[[GroupMachine], R | None]) -> R | None:
        return self._groups.runtime.read(self._groups.partition_for(group_id), query, lambda _: None)

    def _submit(
        self,
        group_id: str,
        decide: Callable[[GroupMachine, RequestTicket[R], int], Decision],
        make_error: Callable[[ErrorCode], R],
    ) -> R | asyncio.Future[R]:
        return self._groups.runtime.request(self._groups.partition_for(group_id), decide, make_error)

    async def _submit_and_wait(
        self, group_id: str, decide: Callable[[GroupMachine, RequestTicket[int | RequestRejected], int], Decision]
    ) -> int | RequestRejected:
        reply = self._submit(group_id, decide, lambda error: RequestRejected(error, error.text))
        return await reply if isinstance(reply, asyncio.Future) else reply

    async def _write(self, group_id: str, decide: Callable[[GroupMachine], Decision]) -> int | RequestRejected:
        """Run an operation on the group's state machine and wait until its records are committed.

        Return 0 on success, or the `RequestRejected` error if the write failed.
        """

        def decide_and_respond(machine: GroupMachine, ticket: RequestTicket[int | RequestRejected], _: int) -> Decision:
            decided = decide(machine)
            responses = [Completion(ticket, 0)]
            return Decision(
                decided.records,
                responses,
                await_commit=True,
                atomic=decided.atomic,
                then=decided.then,
                committed=decided.committed,
            )

        return await self._submit_and_wait(group_id, decide_and_respond)


def _validation_error(request: ShareGroupHeartbeatRequest) -> str | None:
    if not request.member_id.strip():
        return "MemberId can't be empty."
    if not request.group_id.strip():
        return "GroupId can't be empty."
    if request.rack_id is not None and not request.rack_id.strip():
        return "RackId can't be empty."
    if request.member_epoch == JOINING_EPOCH and not request.subscribed_topic_names:
        return "SubscribedTopicNames must be set in first request."
    return "MemberEpoch is invalid." if request.member_epoch < LEAVING_EPOCH else None


def _keys(group_id: str, topics: Iterable[tuple[bytes, StateTopic]]) -> Iterable[ShareKey]:
    return (ShareKey(group_id, topic_id, index) for topic_id, topic in topics for index in topic.partitions)


def _rejection(ticket: RequestTicket[int | RequestRejected], error: ErrorCode, message: str | None = None) -> Decision:
    return Decision(responses=[Completion(ticket, RequestRejected(error, message or error.text))])


def _alter_error(cause: RequestRejected) -> AlterShareGroupOffsetsResponse:
    return AlterShareGroupOffsetsResponse(error_code=cause.error, error_message=cause.message, responses=[])


def _set_error(result: _Altered, error: ErrorCode) -> None:
    result.error_code, result.error_message = error, error.text


def _deleted(
    name: str, error: ErrorCode, message: str | None = None, topic_id: bytes = bytes(16)
) -> DeleteShareGroupOffsetsResponse.Topic:
    return DeleteShareGroupOffsetsResponse.Topic(
        topic_name=name, topic_id=topic_id, error_code=error, error_message=message or error.text or None
    )
