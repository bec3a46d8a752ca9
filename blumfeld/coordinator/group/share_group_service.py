"""The share group service, which keeps group membership and share partition state consistent.

Each state change has three steps: the group writes its intent, the share coordinator performs the change, and the group
writes the result. After a failover, the new group coordinator continues from these records. Partitions are assigned
only after their state is initialized.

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
from blumfeld.concurrency.time_slicing import unhurried
from blumfeld.coordinator.group.modern.refusing import Refused
from blumfeld.coordinator.group.share import states as state_changes
from blumfeld.coordinator.group.share.group import NO_STATES, ShareGroup, States, StateTopic
from blumfeld.coordinator.group.share.groups import JOINING_EPOCH, LEAVING_EPOCH, refused_heartbeat, undescribed
from blumfeld.coordinator.runtime.decision import Answer, Decision
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsResponse
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsResponse

if TYPE_CHECKING:
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
    from blumfeld.coordinator.group.machine import GroupMachine
    from blumfeld.coordinator.group.member import Client
    from blumfeld.coordinator.runtime.shard import RequestTicket
    from blumfeld.coordinator.share.machine import Summary
    from blumfeld.coordinator.share.persister import ShareStates
    from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
    from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
    from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeResponse
    from blumfeld.protocol.messages.share_group_heartbeat import (
        ShareGroupHeartbeatRequest,
        ShareGroupHeartbeatResponse,
    )

_log = logging.getLogger("blumfeld.coordinator.share_groups")

R = TypeVar("R")
Reply: TypeAlias = R | Awaitable[R]
_Altered: TypeAlias = AlterShareGroupOffsetsResponse.Topic.Partition

JOIN_PATIENCE_S: Final = 1.0


class ShareGroupCoordinator:
    """The coordinator of the share groups whose `__consumer_offsets` partitions this broker leads.

    Args:
        groups: The group coordinator, which stores the membership.
        states: The client for the share coordinators, which store the partition state.
        replicas: The source of topic metadata.
    """

    def __init__(self, groups: GroupCoordinator, states: ShareStates, replicas: ReplicaManager) -> None:
        self._groups = groups
        self._states = states
        self._replicas = replicas
        self._beginning: dict[str, asyncio.Task[None]] = {}
        """The running initialization task of each group."""

    async def stop(self) -> None:
        """Cancel the running initializations. The next coordinator of the groups restarts them."""
        tasks = list(self._beginning.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    # --- Membership ---

    def heartbeat(self, request: ShareGroupHeartbeatRequest, client: Client) -> Reply[ShareGroupHeartbeatResponse]:
        """Handle ShareGroupHeartbeat, and start initializing any new partitions."""
        invalid = _why_invalid(request)
        if invalid is not None:
            return refused_heartbeat(ErrorCode.INVALID_REQUEST, invalid)
        reply = self._beat(request, client)
        if isinstance(reply, asyncio.Future):
            reply.add_done_callback(lambda _: self._begin_states(request.group_id))
        else:
            self._begin_states(request.group_id)
        may_begin = isinstance(reply, asyncio.Future) or request.group_id in self._beginning
        return self._join(request, client, reply) if request.member_epoch == JOINING_EPOCH and may_begin else reply

    def _beat(
        self, request: ShareGroupHeartbeatRequest, client: Client
    ) -> ShareGroupHeartbeatResponse | asyncio.Future[ShareGroupHeartbeatResponse]:
        return self._ask(
            request.group_id,
            lambda machine, ticket, now_ms: machine.share.heartbeat(request, client, ticket, now_ms),
            refused_heartbeat,
        )

    async def _join(
        self, request: ShareGroupHeartbeatRequest, client: Client, reply: Reply[ShareGroupHeartbeatResponse]
    ) -> ShareGroupHeartbeatResponse:
        """Handle a join. If partitions are initializing, wait briefly and respond with a second heartbeat's result."""
        response = await reply if isinstance(reply, Awaitable) else reply
        beginning = self._beginning.get(request.group_id)
        if response.error_code or beginning is None:
            return response
        await asyncio.wait([beginning], timeout=JOIN_PATIENCE_S)
        second = copy(request)
        second.member_epoch = response.member_epoch
        again = self._beat(second, client)
        return await again if isinstance(again, asyncio.Future) else again

    def _begin_states(self, group_id: str) -> None:
        """Start initializing the group's pending partitions, unless an initialization is already running."""
        group = self._look(group_id, lambda machine: machine.share.group(group_id))
        if group is None or not group.states.beginning or group_id in self._beginning:
            return
        task = asyncio.get_running_loop().create_task(self._begin(group_id, group.epoch, group.states))
        self._beginning[group_id] = task
        task.add_done_callback(lambda _: self._beginning.pop(group_id))

    async def _begin(self, group_id: str, epoch: int, states: States) -> None:
        starts = dict.fromkeys(_keys(group_id, state_changes.never_begun(states).items()), -1)
        failed: dict[bytes, set[int]] = {}
        async for key, answer in unhurried(
            (await self._states.initialize(starts, epoch)).items(), budgets.SHARE_INITIALIZE_PARTITIONS
        ):
            if answer.error_code:
                _log.warning(
                    "Group %s could not initialize the share state of %s: %s", group_id, key.text, answer.error_message
                )
                failed.setdefault(key.topic_id, set()).add(key.partition)
        topics = {
            topic_id: topic._replace(partitions=begun)
            for topic_id, topic in states.beginning.items()
            if (begun := topic.partitions - failed.get(topic_id, frozenset()))
        }
        await self._write(group_id, lambda machine: machine.share.begun(group_id, topics))

    # --- Administration ---

    def describe(self, group_ids: Iterable[str]) -> list[ShareGroupDescribeResponse.Group]:
        """Return the ShareGroupDescribe result for each group."""

        def one(group_id: str) -> ShareGroupDescribeResponse.Group:
            return self._groups.runtime.look(
                self._groups.partition_for(group_id),
                lambda machine: machine.share.describe(group_id),
                lambda error: undescribed(group_id, error),
            )

        return [one(group_id) for group_id in group_ids]

    def partitions(self, group_id: str) -> dict[bytes, StateTopic] | ErrorCode:
        """Return a group's initialized partitions by topic ID, or an error code."""
        error = ErrorCode.NONE

        def refuse(why: ErrorCode) -> ShareGroup | None:
            nonlocal error
            error = why
            return None

        index = self._groups.partition_for(group_id)
        group = self._groups.runtime.look(index, lambda machine: machine.share.group(group_id), refuse)
        return error or ({} if group is None else dict(group.states.begun))

    async def summarize(self, keys: Sequence[ShareKey]) -> dict[ShareKey, Summary]:
        """Read the state summary of each given share partition."""
        return await self._states.summarize(list(keys))

    async def alter_offsets(self, request: AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse:
        """Handle AlterShareGroupOffsets, which sets the start offsets of an empty group."""
        group_id = request.group_id
        response = AlterShareGroupOffsetsResponse(error_code=ErrorCode.NONE, responses=[])
        starts: dict[ShareKey, int] = {}
        answers: dict[ShareKey, _Altered] = {}
        topics: dict[bytes, StateTopic] = {}
        for asked in request.topics:
            topic = self._replicas.image.topics.get(asked.topic_name)
            result = AlterShareGroupOffsetsResponse.Topic(
                topic_name=asked.topic_name, topic_id=bytes(16) if topic is None else topic.id, partitions=[]
            )
            response.responses.append(result)
            for partition in asked.partitions:
                index = partition.partition_index
                answer = _Altered(partition_index=index, error_code=ErrorCode.NONE)
                result.partitions.append(answer)
                if topic is None or index not in topic.partitions:
                    _refuse(answer, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
                    continue
                key = ShareKey(group_id, topic.id, index)
                starts[key], answers[key] = partition.start_offset, answer
                known = topics.get(topic.id, StateTopic(topic.name, frozenset()))
                topics[topic.id] = known._replace(partitions=known.partitions | {index})

        def intend(machine: GroupMachine, ticket: RequestTicket[int | Refused], _: int) -> Decision:
            group = machine.share.group(group_id)
            if group is None and (group_id in machine.groups or group_id in machine.modern):
                return _refusal(ticket, ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a share group.")
            if group is not None and group.members:
                return _refusal(ticket, ErrorCode.NON_EMPTY_GROUP)
            changed = state_changes.to_begin(NO_STATES if group is None else group.states, topics)
            return machine.share.change_states(group_id, changed, Answer(ticket, 1 if group is None else group.epoch))

        epoch = await self._ask_later(group_id, intend)
        if isinstance(epoch, Refused):
            return _not_altered(epoch)
        begun: dict[bytes, set[int]] = {}
        for key, done in (await self._states.initialize(starts, epoch)).items():
            if done.error_code:
                _refuse(answers[key], ErrorCode(done.error_code))
            else:
                begun.setdefault(key.topic_id, set()).add(key.partition)
        moved = {i: topics[i]._replace(partitions=frozenset(parts)) for i, parts in begun.items()}
        noted = await self._write(group_id, lambda machine: machine.share.begun(group_id, moved))
        return _not_altered(noted) if isinstance(noted, Refused) else response

    async def delete_offsets(self, request: DeleteShareGroupOffsetsRequest) -> DeleteShareGroupOffsetsResponse:
        """Handle DeleteShareGroupOffsets, which deletes an empty group's state for whole topics."""
        group_id = request.group_id
        response = DeleteShareGroupOffsetsResponse(error_code=ErrorCode.NONE, responses=[])
        wanted: dict[bytes, str] = {}
        keys: list[ShareKey] = []

        def intend(machine: GroupMachine, ticket: RequestTicket[int | Refused], _: int) -> Decision:
            try:
                group = machine.share.known(group_id)
            except Refused as refused:
                return _refusal(ticket, refused.error, refused.message)
            if group.members:
                return _refusal(ticket, ErrorCode.NON_EMPTY_GROUP)
            for asked in request.topics:
                topic = self._replicas.image.topics.get(asked.topic_name)
                if topic is None:
                    response.responses.append(_deleted(asked.topic_name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
                elif topic.id not in group.states.begun and topic.id not in group.states.ending:
                    text = "There is no offset information to delete."
                    response.responses.append(_deleted(topic.name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, text))
                else:
                    wanted[topic.id] = topic.name
                    keys.extend(ShareKey(group_id, topic.id, index) for index in topic.partitions)
            changed = state_changes.to_end(group.states, wanted)
            return machine.share.change_states(group_id, changed, Answer(ticket, group.epoch))

        intended = await self._ask_later(group_id, intend)
        if isinstance(intended, Refused):
            return DeleteShareGroupOffsetsResponse(
                error_code=intended.error, error_message=intended.message, responses=[]
            )
        failed = await self._end(group_id, keys)
        response.responses += [
            _deleted(name, failed.get(topic_id, ErrorCode.NONE), topic_id=topic_id) for topic_id, name in wanted.items()
        ]
        return response

    async def forget(self, group_id: str) -> ErrorCode:
        """Delete all share state of a group, before the group itself is deleted."""
        keys: list[ShareKey] = []

        def intend(machine: GroupMachine, ticket: RequestTicket[int | Refused], _: int) -> Decision:
            group = machine.share.group(group_id)
            if group is None:
                return Decision(answers=[Answer(ticket, 0)])
            if group.members:
                return _refusal(ticket, ErrorCode.NON_EMPTY_GROUP)
            known = (*group.states.begun.items(), *group.states.beginning.items())
            wanted = {topic_id: topic.name for topic_id, topic in known} | dict(group.states.ending)
            for topic_id in wanted:
                topic = self._replicas.image.topics.get_by_id(topic_id)
                keys.extend(ShareKey(group_id, topic_id, index) for index in (topic.partitions if topic else ()))
            changed = state_changes.to_end(group.states, wanted)
            return machine.share.change_states(group_id, changed, Answer(ticket, group.epoch))

        intended = await self._ask_later(group_id, intend)
        if isinstance(intended, Refused):
            return intended.error
        return next(iter((await self._end(group_id, keys)).values()), ErrorCode.NONE)

    async def _end(self, group_id: str, keys: list[ShareKey]) -> dict[bytes, ErrorCode]:
        """Delete the state of the given share partitions. Return the error of each topic that failed."""
        failed: dict[bytes, ErrorCode] = {}
        for key, answer in (await self._states.delete(keys)).items():
            if answer.error_code:
                failed[key.topic_id] = ErrorCode(answer.error_code)
        ended = {key.topic_id for key in keys} - failed.keys()

        def write(machine: GroupMachine) -> Decision:
            group = machine.share.group(group_id)
            states = NO_STATES if group is None else group.states
            return machine.share.change_states(group_id, state_changes.ended(states, ended)) if group else Decision()

        await self._write(group_id, write)
        return failed

    # --- Access to the runtime ---

    def _look(self, group_id: str, look: Callable[[GroupMachine], R | None]) -> R | None:
        return self._groups.runtime.look(self._groups.partition_for(group_id), look, lambda _: None)

    def _ask(
        self,
        group_id: str,
        decide: Callable[[GroupMachine, RequestTicket[R], int], Decision],
        refuse: Callable[[ErrorCode], R],
    ) -> R | asyncio.Future[R]:
        return self._groups.runtime.request(self._groups.partition_for(group_id), decide, refuse)

    async def _ask_later(
        self, group_id: str, decide: Callable[[GroupMachine, RequestTicket[int | Refused], int], Decision]
    ) -> int | Refused:
        reply = self._ask(group_id, decide, lambda error: Refused(error, error.text))
        return await reply if isinstance(reply, asyncio.Future) else reply

    async def _write(self, group_id: str, decide: Callable[[GroupMachine], Decision]) -> int | Refused:
        """Write the records of a decision and wait until they are committed."""

        def and_answer(machine: GroupMachine, ticket: RequestTicket[int | Refused], _: int) -> Decision:
            return decide(machine)._replace(answers=[Answer(ticket, 0)], settled=True)

        return await self._ask_later(group_id, and_answer)


def _why_invalid(request: ShareGroupHeartbeatRequest) -> str | None:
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


def _refusal(ticket: RequestTicket[int | Refused], error: ErrorCode, message: str | None = None) -> Decision:
    return Decision(answers=[Answer(ticket, Refused(error, message or error.text))])


def _not_altered(why: Refused) -> AlterShareGroupOffsetsResponse:
    return AlterShareGroupOffsetsResponse(error_code=why.error, error_message=why.message, responses=[])


def _refuse(answer: _Altered, error: ErrorCode) -> None:
    answer.error_code, answer.error_message = error, error.text


def _deleted(
    name: str, error: ErrorCode, message: str | None = None, topic_id: bytes = bytes(16)
) -> DeleteShareGroupOffsetsResponse.Topic:
    return DeleteShareGroupOffsetsResponse.Topic(
        topic_name=name, topic_id=topic_id, error_code=error, error_message=message or error.text or None
    )
