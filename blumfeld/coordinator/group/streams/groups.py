"""The streams groups of one `__consumer_offsets` partition: heartbeats, timers and replay (KIP-1071).

A stream thread reports its topology and tasks in StreamsGroupHeartbeat and receives its assignment in the response. The
module uses these timers:

- session (group, member): the member must send a heartbeat.
- rebalance (group, member): the member must finish revoking tasks.
- gather (group): the initial rebalance delay of a previously empty group ends.
- assign (group): compute the next slice of a target assignment.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.group.modern.errors import RequestRejected, fenced_epoch_error
from blumfeld.coordinator.group.modern.groups import RETRY_MS, ModernGroups
from blumfeld.coordinator.group.modern.target_assignment import TargetAssignmentBuilder
from blumfeld.coordinator.group.records import group_tombstone
from blumfeld.coordinator.group.streams import records
from blumfeld.coordinator.group.streams.description import describe_error, describe_group, endpoints
from blumfeld.coordinator.group.streams.group import StreamsGroup
from blumfeld.coordinator.group.streams.member import (
    JOINING_EPOCH,
    LEAVING_EPOCH,
    STATIC_LEAVING_EPOCH,
    Endpoint,
    MemberState,
    StreamsMember,
)
from blumfeld.coordinator.group.streams.reconciliation import reconciled
from blumfeld.coordinator.group.streams.statuses import Status, StatusCode, format_names, status
from blumfeld.coordinator.group.streams.target_assignment import RACK_TAGS, Assignments
from blumfeld.coordinator.group.streams.tasks import NOTHING, Target, tasks
from blumfeld.coordinator.group.streams.topics import ConfiguredTopology, NewTopic, configure
from blumfeld.coordinator.group.streams.topology import Topology
from blumfeld.coordinator.runtime.decision import NOTHING as NOTHING_TO_DO
from blumfeld.coordinator.runtime.decision import Completion, Decision, LogRecord, Ticket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatResponse, TaskIds

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from blumfeld.coordinator.group.member import Client
    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.group.streams.tasks import Tasks
    from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeResponse
    from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest

_log = logging.getLogger(__name__)

KIND = StreamsGroup.KIND


class HeartbeatResult(NamedTuple):
    """A heartbeat response, with the internal topics that must be created for the group."""

    response: StreamsGroupHeartbeatResponse
    missing: Sequence[NewTopic] = ()


def heartbeat_error(error: ErrorCode, message: str | None = None) -> HeartbeatResult:
    """Return a heartbeat result with an error response."""
    return HeartbeatResult(
        StreamsGroupHeartbeatResponse(
            error_code=error, error_message=message, member_id="", member_epoch=0, heartbeat_interval_ms=0, status=[]
        )
    )


class StreamsGroups(ModernGroups[StreamsGroup]):
    """The request handlers and timers of the streams groups in one `__consumer_offsets` partition."""

    def __init__(self, shard: GroupShardState) -> None:
        super().__init__(shard, StreamsGroup)
        self._timers = shard.timers
        self._assignments = Assignments(shard)
        self._assigner: TargetAssignmentBuilder[StreamsGroup] = TargetAssignmentBuilder(
            KIND, self._assignments, shard.timers
        )
        self._in_initial_delay: set[str] = set()
        """The groups that are in their initial rebalance delay."""

    # --- StreamsGroupHeartbeat -------------------------------------------------------------------------------------

    def heartbeat(self, request: StreamsGroupHeartbeatRequest, client: Client, ticket: Ticket, now_ms: int) -> Decision:
        """Handle a StreamsGroupHeartbeat request. The response is sent once all earlier writes are committed."""
        fast_response = self._fast_heartbeat(request, client)
        if fast_response is not None:
            return Decision(responses=[Completion(ticket, HeartbeatResult(fast_response))], await_commit=True)
        try:
            if request.member_epoch in (LEAVING_EPOCH, STATIC_LEAVING_EPOCH):
                return self._leave(request, ticket)
            return self._handle_heartbeat(request, client, ticket, now_ms)
        except RequestRejected as rejection:
            return Decision(responses=[Completion(ticket, heartbeat_error(rejection.error, rejection.message))])

    def _fast_heartbeat(
        self, request: StreamsGroupHeartbeatRequest, client: Client
    ) -> StreamsGroupHeartbeatResponse | None:
        """Handle a heartbeat that changes nothing: renew the member's session and return the response.

        Return None if the request needs full processing.
        """
        group = self.group(request.group_id)
        member = None if group is None else group.members.get(request.member_id)
        if (
            group is None
            or member is None
            or request.member_epoch != member.member_epoch
            or not member.is_reconciled_to(group.epoch)
            or group.assignment_epoch != group.epoch
            or request.active_tasks is not None
            or request.process_id is not None
            or request.user_endpoint is not None
            or request.client_tags is not None
            or request.rack_id is not None
            or request.instance_id not in (None, member.instance_id)
            or request.task_offsets is not None
            or request.task_end_offsets is not None
            or request.rebalance_timeout_ms != -1
            or request.shutdown_application
            or request.endpoint_information_epoch != group.endpoint_epoch
            or member.client_id != client.client_id
            or member.client_host != client.host
            or group.needs_metadata_refresh
            or group.configured is None
            or not group.configured.is_ready
            or group.shutdown_requested_by is not None
            or group.topology is None
            or member.topology_epoch < group.topology.epoch
            or group.assigned_configs != self._assignments.configs(group.group_id)
        ):
            return None
        self._renew_session(group.group_id, member.member_id)
        return self._response(group, member, _missing_tags(member, group.assigned_configs))

    def _response(
        self, group: StreamsGroup, member: StreamsMember, statuses: list[Status]
    ) -> StreamsGroupHeartbeatResponse:
        return StreamsGroupHeartbeatResponse(
            error_code=ErrorCode.NONE,
            member_id=member.member_id,
            member_epoch=member.member_epoch,
            heartbeat_interval_ms=self._shard.setting(group.group_id, "streams.heartbeat.interval.ms"),
            task_offset_interval_ms=self._shard.setting(group.group_id, "streams.task.offset.interval.ms"),
            acceptable_recovery_lag=self._shard.setting(group.group_id, "streams.acceptable.recovery.lag"),
            status=statuses,
            endpoint_information_epoch=group.endpoint_epoch,
        )

    def _handle_heartbeat(
        self, request: StreamsGroupHeartbeatRequest, client: Client, ticket: Ticket, now_ms: int
    ) -> Decision:
        is_joining = request.member_epoch == JOINING_EPOCH
        to_write: list[LogRecord] = []
        group = self._join_group(request.group_id, to_write) if is_joining else self.get_for_member(request.group_id)
        reported = _reported_tasks(request)
        before = self._member(group, request, reported, to_write)
        after = _updated(before, request, client)
        if after != before:
            to_write.append(records.member(group.group_id, after))
        topology = _topology(group, request, to_write)
        statuses = []
        if group.topology is not None and after.topology_epoch < group.topology.epoch:
            text = (
                f"The member's topology epoch {after.topology_epoch} is behind the group's topology epoch "
                f"{group.topology.epoch}."
            )
            statuses.append(status(StatusCode.STALE_TOPOLOGY, text))
        configured, epoch = self._new_epoch(
            group, topology, to_write, has_member_changed=_needs_new_epoch(before, after)
        )
        if configured.is_ready:
            _check_tasks(configured, reported)
        if not group.members:
            self._start_initial_delay(group.group_id)
        target_epoch, target = self._target(group, epoch, after, now_ms, to_write, statuses)
        described, after = after, reconciled(after, target_epoch, target, group, reported)
        if after != described:
            to_write.append(records.current(group.group_id, after))
        if request.shutdown_application and group.shutdown_requested_by is None:
            _log.info("Member %s requested the shutdown of all members of group %s", after.member_id, group.group_id)
            group.shutdown_requested_by = after.member_id
        has_new_tasks = after.owned != before.owned
        if after.endpoint != before.endpoint or ((is_joining or has_new_tasks) and after.endpoint is not None):
            group.endpoint_epoch += 1
        response = self._response(group, after, statuses)
        if self.group(group.group_id) is None:
            response.endpoint_information_epoch = 0  # Replay creates the group with an endpoint epoch of 0.
        is_behind = request.member_epoch != before.member_epoch or reported not in (None, after.owned.without_epochs())
        if is_joining or has_new_tasks or is_behind:
            _set_tasks(response, after.owned.without_epochs())
        if request.endpoint_information_epoch != group.endpoint_epoch:
            response.partitions_by_user_endpoint = endpoints(group, topology, after, self._shard.metadata)
        if configured.problem is not None:
            statuses.append(status(*configured.problem))
        if group.shutdown_requested_by is not None:
            text = (
                f"Member {group.shutdown_requested_by} encountered a fatal error and requested a shutdown of "
                "the whole application."
            )
            statuses.append(status(StatusCode.SHUTDOWN_APPLICATION, text))
        statuses += _missing_tags(after, self._assignments.configs(group.group_id))

        def start_timers() -> Decision:
            self._keep_task_offsets(request)
            self._renew_session(group.group_id, after.member_id)
            if after.revoking is not before.revoking:
                self._await_revocation(group.group_id, after)
            return NOTHING_TO_DO

        completion = Completion(ticket, HeartbeatResult(response, configured.missing))
        if to_write:
            return Decision(to_write, [completion], then=start_timers)
        start_timers()
        return Decision(responses=[completion], await_commit=True)

    def _keep_task_offsets(self, request: StreamsGroupHeartbeatRequest) -> None:
        """Keep the task offsets of a heartbeat in memory, for StreamsGroupDescribe."""
        group = self.group(request.group_id)
        if group is None or request.member_id not in group.members:
            return
        if request.task_offsets is not None:
            group.task_offsets[request.member_id] = request.task_offsets
        if request.task_end_offsets is not None:
            group.task_end_offsets[request.member_id] = request.task_end_offsets

    def _join_group(self, group_id: str, to_write: list[LogRecord]) -> StreamsGroup:
        """Return the streams group that a member is joining, creating the group if it does not exist.

        An empty classic group with the same ID is replaced. Raise RequestRejected if any other group has the ID.
        """
        group = self.group(group_id)
        if group is not None:
            return group
        classic = self._shard.classic.get(group_id)
        if group_id in self._shard.modern or (classic is not None and classic.members):
            raise self.wrong_type_error(group_id)
        if classic is not None:
            to_write.append(group_tombstone(group_id))
        return StreamsGroup(group_id)

    def _member(
        self,
        group: StreamsGroup,
        request: StreamsGroupHeartbeatRequest,
        reported: Target | None,
        to_write: list[LogRecord],
    ) -> StreamsMember:
        """Validate a heartbeat's member ID and epoch, and return the member as it was before the heartbeat."""
        if request.member_epoch != JOINING_EPOCH:
            sender = _existing_member(group, request)
            _check_epoch(sender, request.member_epoch, reported)
            return sender
        replaced = group.static_member(request.instance_id)
        if replaced is not None:
            return _replace_static_member(group, replaced, request.member_id, to_write)
        member = group.members.get(request.member_id)
        if member is None and len(group.members) >= self._shard.config.streams_max_size:
            text = f"Group {group.group_id} has reached its maximum size (group.streams.max.size)."
            raise RequestRejected(ErrorCode.GROUP_MAX_SIZE_REACHED, text)
        return member or StreamsMember(request.member_id)

    # --- Epochs and target assignments ---

    def _new_epoch(
        self, group: StreamsGroup, topology: Topology, to_write: list[LogRecord], *, has_member_changed: bool
    ) -> tuple[ConfiguredTopology, int]:
        """Match the topology against the cluster's topics, and return the `ConfiguredTopology` and the group epoch.

        The epoch is bumped if a member, a topic or an assignment config has changed.
        """
        metadata_hash = group.metadata_hash
        configured = group.configured
        if configured is None or group.needs_metadata_refresh or group.topology is None:
            configured = group.configured = configure(topology, self._shard.metadata)
            group.endpoints.clear()
            metadata_hash = self._shard.hashes.of_topics(topology.topics)
        validated_epoch = topology.epoch if configured.is_ready else -1
        configs = self._assignments.configs(group.group_id)
        bumps_epoch = (
            has_member_changed
            or metadata_hash != group.metadata_hash
            or validated_epoch != group.validated_epoch
            or configs != group.assigned_configs
        )
        epoch = group.epoch + bumps_epoch
        if bumps_epoch:
            to_write.append(
                records.group_epoch(
                    group.group_id, epoch, metadata_hash, validated_epoch, configs, group.description_epochs
                )
            )
            _log.info("Bumped the epoch of group %s to %d", group.group_id, epoch)
            reason = (
                "a member joined or changed its metadata"
                if has_member_changed
                else "the group's topics or configs changed"
            )
            self._shard.config.causes.record(group.group_id, reason)
        group.mark_metadata_refreshed(epoch)
        return configured, epoch

    def _start_initial_delay(self, group_id: str) -> None:
        """Start the initial rebalance delay of a previously empty group."""
        delay_ms = self._shard.setting(group_id, "streams.initial.rebalance.delay.ms")
        if delay_ms > 0 and group_id not in self._in_initial_delay:
            self._in_initial_delay.add(group_id)
            self._timers.schedule((KIND, "gather", group_id), delay_ms)

    def _target(
        self,
        group: StreamsGroup,
        epoch: int,
        member: StreamsMember,
        now_ms: int,
        to_write: list[LogRecord],
        statuses: list[Status],
    ) -> tuple[int, Target]:
        """Return the assignment epoch and the member's target assignment.

        A new assignment is computed first if one is due.
        """
        if group.group_id in self._in_initial_delay:
            reason = "The assignment is delayed to let more members join (streams.initial.rebalance.delay.ms)."
            statuses.append(status(StatusCode.ASSIGNMENT_DELAYED, reason))
            return group.assignment_epoch, group.inherited_target(member)
        if group.assignment_epoch < epoch:
            computed = None
            if self._may_assign(group, now_ms):
                members = {**group.members, member.member_id: member}
                replaced = group.static_member(member.instance_id)
                if replaced is not None and replaced.member_id != member.member_id:
                    del members[replaced.member_id]
                computed = self._assigner.compute(group, epoch, members, now_ms)
            if computed is not None:
                to_write += computed.records
                targets: Mapping[str, object] = computed.targets
                target = targets.get(member.member_id)
                return epoch, target if isinstance(target, Target) else NOTHING
            reason = (
                "The new assignment is not ready: either streams.assignment.interval.ms has not elapsed, "
                "or the assignor is still running."
            )
            statuses.append(status(StatusCode.ASSIGNMENT_DELAYED, reason))
        return group.assignment_epoch, group.inherited_target(member)

    def _may_assign(self, group: StreamsGroup, now_ms: int) -> bool:
        interval_ms = self._shard.setting(group.group_id, "streams.assignment.interval.ms")
        since = group.assignment_timestamp_ms
        return since == 0 or not 0 <= now_ms - since < interval_ms  # A future timestamp also counts as due.

    def _assign_after_initial_delay(self, group: StreamsGroup | None, now_ms: int) -> Decision:
        """Compute the target assignment when the initial rebalance delay ends, without waiting for a heartbeat."""
        if group is None or not group.members or group.topology is None or group.assignment_epoch >= group.epoch:
            return NOTHING_TO_DO
        computed = self._assigner.compute(group, group.epoch, group.members, now_ms)
        return NOTHING_TO_DO if computed is None else Decision(computed.records)

    # --- Member removal ---

    def _leave(self, request: StreamsGroupHeartbeatRequest, ticket: Ticket) -> Decision:
        group = self.get_or_raise(request.group_id)
        member = _existing_member(group, request)
        if request.shutdown_application and group.shutdown_requested_by is None:
            group.shutdown_requested_by = member.member_id
        response = StreamsGroupHeartbeatResponse(
            error_code=ErrorCode.NONE,
            member_id=request.member_id,
            member_epoch=request.member_epoch,
            heartbeat_interval_ms=0,
            status=[],
        )
        responses = [Completion(ticket, HeartbeatResult(response))]
        if request.member_epoch == STATIC_LEAVING_EPOCH:
            return Decision([records.current(group.group_id, member.left_temporarily())], responses)
        return self._fence(group, member, responses, "it left the group")

    def _fence(
        self, group: StreamsGroup, member: StreamsMember, responses: Iterable[Completion], reason: str
    ) -> Decision:
        """Remove a member and bump the group epoch."""
        _log.info("Removing member %s from group %s: %s", member.member_id, group.group_id, reason)
        self._shard.config.causes.record(group.group_id, f"member {member.member_id} was removed: {reason}")
        group_id = group.group_id
        to_write = [
            *group.member_tombstones(member.member_id),
            records.group_epoch(
                group_id,
                group.epoch + 1,
                group.metadata_hash,
                group.validated_epoch,
                group.assigned_configs,
                group.description_epochs,
            ),
        ]
        if len(group.members) == 1:  # The next member is assigned without a delay.
            to_write.append(records.target_epoch(group_id, group.epoch + 1, 0))
        return Decision(to_write, responses)

    # --- StreamsGroupDescribe ---

    def describe(self, group_id: str) -> StreamsGroupDescribeResponse.Group:
        """Return the StreamsGroupDescribe result for one group."""
        try:
            return describe_group(self.get_or_raise(group_id))
        except RequestRejected as rejection:
            return describe_error(group_id, rejection.error, rejection.message)

    # --- Timers, metadata and replay ---

    def _await_revocation(self, group_id: str, member: StreamsMember) -> None:
        """Start the member's rebalance timer if it has tasks to revoke, and cancel the timer otherwise."""
        deadline = (KIND, "rebalance", group_id, member.member_id)
        if member.state is MemberState.UNREVOKED_TASKS:
            self._timers.schedule(deadline, member.rebalance_timeout_ms)
        else:
            self._timers.cancel(deadline)

    def on_loaded(self, now_ms: int) -> None:
        """Start the session and rebalance timers of all members after the `__consumer_offsets` partition has loaded."""
        for group in self.all():
            for member in group.members.values():
                self._renew_session(group.group_id, member.member_id)
                self._await_revocation(group.group_id, member)

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired timer by removing a timed-out member or computing a target assignment."""
        deadline, group_id = key[1], key[2]
        group = self.group(group_id)
        if group is not None and group.configured is None and group.topology is not None:
            # Replaying the topology record cleared the cached value.
            group.configured = configure(group.topology, self._shard.metadata)
        if deadline == "assign":
            return self._assigner.resume(group, group_id, now_ms)
        if deadline == "gather":
            self._in_initial_delay.discard(group_id)
            return self._assign_after_initial_delay(group, now_ms)
        member = None if group is None else group.members.get(key[3])
        if group is None or member is None:
            return NOTHING_TO_DO
        if deadline == "rebalance" and member.state is not MemberState.UNREVOKED_TASKS:
            return NOTHING_TO_DO
        self._timers.schedule(key, RETRY_MS)  # Retry if the write fails; replaying the removal cancels this timer.
        reason = (
            "its session timed out"
            if deadline == "session"
            else "it did not revoke its tasks within the rebalance timeout"
        )
        return self._fence(group, member, [], reason)

    def topics_changed(self, names: Collection[str]) -> None:
        """Mark the groups that use the changed topics for a metadata refresh on their next heartbeat."""
        for group in self.all():
            if group.topology is not None and not group.topology.topics.isdisjoint(names):
                group.request_metadata_refresh()


# --- Request parsing and validation ---


def _existing_member(group: StreamsGroup, request: StreamsGroupHeartbeatRequest) -> StreamsMember:
    """Return the sender of a heartbeat. Raise RequestRejected if it is unknown or was replaced."""
    member = group.members.get(request.member_id)
    if member is not None and request.instance_id in (None, member.instance_id):
        return member
    owner = group.static_member(request.instance_id)
    if owner is not None:
        text = f"Member {owner.member_id} has replaced member {request.member_id} as instance {request.instance_id}."
        raise RequestRejected(ErrorCode.FENCED_INSTANCE_ID, text)
    text = f"Member {request.member_id} is not a member of group {group.group_id}."
    raise RequestRejected(ErrorCode.UNKNOWN_MEMBER_ID, text)


def _replace_static_member(
    group: StreamsGroup, replaced: StreamsMember, member_id: str, to_write: list[LogRecord]
) -> StreamsMember:
    """Return the member that takes over a static member's tasks, and append its records to `to_write`.

    Raise RequestRejected if the static member has not left.
    """
    if replaced.member_epoch != STATIC_LEAVING_EPOCH:
        raise RequestRejected(
            ErrorCode.UNRELEASED_INSTANCE_ID,
            f"Member {replaced.member_id} still uses instance ID {replaced.instance_id}. Stop that member, or wait "
            "until its session times out.",
        )
    member = replaced._replace(member_id=member_id, member_epoch=JOINING_EPOCH, previous_epoch=JOINING_EPOCH)
    to_write += [
        *group.member_tombstones(replaced.member_id),
        records.member(group.group_id, member),
        records.target(group.group_id, member_id, group.target_of(replaced.member_id)),
        records.current(group.group_id, member),
    ]
    return member


def _needs_new_epoch(before: StreamsMember, after: StreamsMember) -> bool:
    """Return whether a change of a member's metadata starts a rebalance.

    A restarted static member usually has a new client ID, so only the assignor's inputs count for static members.
    """
    if after.instance_id is None:
        return after != before
    return (before.topology_epoch, before.rack_id, before.client_tags, before.process_id) != (
        after.topology_epoch,
        after.rack_id,
        after.client_tags,
        after.process_id,
    )


def _missing_tags(member: StreamsMember, configs: Mapping[str, str]) -> list[Status]:
    """Return a MISSING_CLIENT_TAGS status if the member lacks a tag that the group's assignment configs name."""
    if RACK_TAGS not in configs:
        return []
    missing = set(configs[RACK_TAGS].split(",")).difference(key for key, _ in member.client_tags)
    text = (
        f"The member lacks client tags that streams.{RACK_TAGS} requires: {format_names(missing)}. Set "
        "client.tag.NAME in the application's configuration."
    )
    return [status(StatusCode.MISSING_CLIENT_TAGS, text)] if missing else []


def _reported_tasks(request: StreamsGroupHeartbeatRequest) -> Target | None:
    """Return the tasks that the member reports owning, or None if the heartbeat omits them as unchanged."""
    if request.active_tasks is None or request.standby_tasks is None or request.warmup_tasks is None:
        return None
    return Target(tasks(request.active_tasks), tasks(request.standby_tasks), tasks(request.warmup_tasks))


def _updated(member: StreamsMember, request: StreamsGroupHeartbeatRequest, client: Client) -> StreamsMember:
    """Return the member updated from a heartbeat. Null fields keep their current values."""
    endpoint, tags, timeout_ms = request.user_endpoint, request.client_tags, request.rebalance_timeout_ms
    kept_endpoint = None if request.member_epoch == JOINING_EPOCH else member.endpoint
    return member._replace(
        instance_id=member.instance_id if request.instance_id is None else request.instance_id,
        rack_id=member.rack_id if request.rack_id is None else request.rack_id,
        rebalance_timeout_ms=member.rebalance_timeout_ms if timeout_ms == -1 else timeout_ms,
        topology_epoch=member.topology_epoch if request.topology is None else request.topology.epoch,
        client_id=client.client_id,
        client_host=client.host,
        process_id=member.process_id if request.process_id is None else request.process_id,
        endpoint=kept_endpoint if endpoint is None else Endpoint(endpoint.host, endpoint.port),
        client_tags=member.client_tags if tags is None else tuple(sorted({tag.key: tag.value for tag in tags}.items())),
    )


def _topology(group: StreamsGroup, request: StreamsGroupHeartbeatRequest, to_write: list[LogRecord]) -> Topology:
    """Return the topology to use for a heartbeat.

    If the group has no topology yet, the record for the request's topology is appended to `to_write`.

    Otherwise the group's topology is used. Raise RequestRejected if the request has a different topology with the same
    or a newer topology epoch. Also raise it if neither the group nor the request has a topology.
    """
    if request.topology is None:
        if group.topology is None:
            raise RequestRejected(ErrorCode.FENCED_MEMBER_EPOCH, "The group has no topology. The member must rejoin.")
        return group.topology
    requested = Topology.from_request(request.topology)
    if group.topology is None:
        to_write.append(records.topology(group.group_id, requested))
        return requested
    if requested.epoch >= group.topology.epoch and requested != group.topology:
        raise RequestRejected(
            ErrorCode.INVALID_REQUEST,
            "The topology differs from the group's topology. To change it, stop all members, delete the "
            "group and restart the application.",
        )
    return group.topology


def _check_epoch(member: StreamsMember, epoch: int, reported: Target | None) -> None:
    """Raise RequestRejected with FENCED_MEMBER_EPOCH if a heartbeat has the wrong member epoch.

    The member may have missed a response, so its previous epoch is accepted if it reports only tasks that are still
    assigned to it.
    """
    if epoch == member.member_epoch:
        return
    if epoch == member.previous_epoch and epoch < member.member_epoch and reported is not None:
        owned = member.owned.without_epochs()
        if all(_is_subset(task_set, others) for task_set, others in zip(reported, owned, strict=True)):
            return
    raise fenced_epoch_error(epoch, member.member_epoch, "tasks")


def _is_subset(task_set: Tasks, others: Tasks) -> bool:
    return all(set(partitions) <= set(others.get(name, ())) for name, partitions in task_set.items())


def _check_tasks(configured: ConfiguredTopology, reported: Target | None) -> None:
    """Reject a heartbeat that reports tasks that do not exist."""
    for task_set in reported or ():
        for name, partitions in task_set.items():
            count = configured.task_counts.get(name, 0)
            if partitions[0] < 0 or partitions[-1] >= count:
                text = (
                    f"The member reported a task that does not exist. Subtopology {name} has {count} tasks, "
                    f"but the member reported tasks for partitions {list(partitions)}."
                )
                raise RequestRejected(ErrorCode.INVALID_REQUEST, text)


def _set_tasks(response: StreamsGroupHeartbeatResponse, target: Target) -> None:
    def ids(task_set: Tasks) -> list[TaskIds]:
        return [TaskIds(subtopology_id=name, partitions=list(partitions)) for name, partitions in task_set.items()]

    response.active_tasks = ids(target.active)
    response.standby_tasks = ids(target.standby)
    response.warmup_tasks = ids(target.warmup)
