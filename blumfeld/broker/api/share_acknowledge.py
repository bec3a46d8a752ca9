"""ShareAcknowledge, versions 1–2: acknowledge records acquired by a share group member (KIP-932).

Version 2 adds the renewal of acquisition locks (KIP-1222).
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Awaitable, Generator
from typing import TYPE_CHECKING, cast

from blumfeld.broker.api.share_fetch import (
    LEADER_HINT_ERRORS,
    run_to_completion,
    topic_read_check,
    validate_share_member,
)
from blumfeld.broker.metadata.leader_hints import leader_of, node_endpoints
from blumfeld.broker.share.acknowledgements import AcknowledgeResults, acknowledge, await_results, is_pending
from blumfeld.broker.share.share_session_cache import FINAL_EPOCH, FIRST_EPOCH, MemberKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_acknowledge import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareAcknowledgeResponseLeaderIdAndEpoch,
    ShareAcknowledgeResponseNodeEndpoint,
    ShareAcknowledgeResponsePartition,
    ShareAcknowledgeResponseTopic,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.broker.share.share_session_cache import TopicPartition
    from blumfeld.protocol.frame import EncodedResponse


def share_acknowledge(
    broker: Broker, context: Context, request: ShareAcknowledgeRequest
) -> Reply[ShareAcknowledgeResponse | EncodedResponse]:
    """Apply the member's acknowledgements and respond once they are persisted."""
    error = validate_share_member(broker, request.group_id, request.member_id)
    if error is not ErrorCode.NONE:
        return _error_response(error)
    assert request.group_id is not None
    assert request.member_id is not None
    member, sharing = MemberKey(request.group_id, request.member_id), broker.share_partitions
    if request.share_session_epoch == FIRST_EPOCH:
        return _error_response(ErrorCode.INVALID_SHARE_SESSION_EPOCH)
    session = sharing.sessions.advance(member, request.share_session_epoch)
    if isinstance(session, ErrorCode):
        return _error_response(session)
    acknowledgements = [
        ((t.topic_id, p.partition_index), p.acknowledgement_batches) for t in request.topics for p in t.partitions
    ]
    acknowledging = acknowledge(
        sharing,
        member,
        acknowledgements,
        version=context.api_version,
        may_renew=request.is_renew_ack,
        may_read=topic_read_check(broker, context),
    )
    results = broker.time_slicer.result_of(acknowledging)
    is_last = request.share_session_epoch == FINAL_EPOCH
    if isinstance(results, dict) and not is_pending(results):
        if is_last:
            sharing.end_session(member)
        return run_to_completion(_respond(broker, context, member, cast("dict[TopicPartition, ErrorCode]", results)))
    return _respond_later(broker, context, member, results, is_last=is_last)


async def _respond_later(
    broker: Broker,
    context: Context,
    member: MemberKey,
    results: AcknowledgeResults | Awaitable[AcknowledgeResults],
    *,
    is_last: bool,
) -> ShareAcknowledgeResponse | EncodedResponse:
    applied = await results if isinstance(results, Awaitable) else results
    if is_last:
        broker.share_partitions.end_session(member)
    building = broker.time_slicer.result_of(_respond(broker, context, member, await await_results(applied)))
    if isinstance(building, Awaitable):
        return await broker.response_cache.encode(await building, context.api_version)
    return building


def _respond(
    broker: Broker, context: Context, member: MemberKey, results: dict[TopicPartition, ErrorCode]
) -> Generator[None, None, ShareAcknowledgeResponse]:
    topics: dict[bytes, ShareAcknowledgeResponseTopic] = {}
    leaders = set()
    for (topic_id, index), error in results.items():
        leader, epoch = (0, 0)
        if error in LEADER_HINT_ERRORS:
            leader, epoch = leader_of(broker, "", topic_id, index)
            leaders.add(leader)
        topic = topics.setdefault(topic_id, ShareAcknowledgeResponseTopic(topic_id=topic_id, partitions=[]))
        topic.partitions.append(
            ShareAcknowledgeResponsePartition(
                partition_index=index,
                error_code=error,
                error_message=error.text or None,
                current_leader=ShareAcknowledgeResponseLeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch),
            )
        )
        yield
    return ShareAcknowledgeResponse(
        error_code=ErrorCode.NONE,
        acquisition_lock_timeout_ms=broker.share_partitions.limits(member.group_id).lock_duration_ms,
        responses=list(topics.values()),
        node_endpoints=[
            ShareAcknowledgeResponseNodeEndpoint(node_id=n.node_id, host=n.host, port=n.port, rack=n.rack)
            for n in (node_endpoints(broker, context, leaders) if leaders else ())
        ],
    )


def _error_response(error: ErrorCode) -> ShareAcknowledgeResponse:
    return ShareAcknowledgeResponse(
        error_code=error, error_message=error.text, acquisition_lock_timeout_ms=0, responses=[], node_endpoints=[]
    )
