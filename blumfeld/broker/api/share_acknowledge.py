"""ShareAcknowledge 1–2: acknowledge records acquired by a share group member (KIP-932).

Version 2 adds the renewal of acquisition locks (KIP-1222).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Generator
from typing import TYPE_CHECKING, TypeAlias, cast

from blumfeld.broker.api.share_fetch import SENT_ELSEWHERE, at_once, may_read, why_not
from blumfeld.broker.metadata.leader_hints import leader_of, node_endpoints
from blumfeld.broker.share.acknowledgements import Answers, acknowledge, settled
from blumfeld.broker.share.share_session_cache import FINAL_EPOCH, FIRST_EPOCH, MemberKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_acknowledge import ShareAcknowledgeRequest, ShareAcknowledgeResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.broker.share.share_session_cache import TopicPartition
    from blumfeld.protocol.frame import EncodedResponse

_Answer: TypeAlias = ShareAcknowledgeResponse.Topic.Partition


def share_acknowledge(
    broker: Broker, context: Context, request: ShareAcknowledgeRequest
) -> Reply[ShareAcknowledgeResponse | EncodedResponse]:
    """Apply the member's acknowledgements and respond once they are persisted."""
    error = why_not(broker, request.group_id, request.member_id)
    if error is not ErrorCode.NONE:
        return _refused(error)
    assert request.group_id is not None
    assert request.member_id is not None
    member, sharing = MemberKey(request.group_id, request.member_id), broker.sharing
    if request.share_session_epoch == FIRST_EPOCH:
        return _refused(ErrorCode.INVALID_SHARE_SESSION_EPOCH)
    session = sharing.sessions.go_on(member, request.share_session_epoch)
    if isinstance(session, ErrorCode):
        return _refused(session)
    said = [((t.topic_id, p.partition_index), p.acknowledgement_batches) for t in request.topics for p in t.partitions]
    passing = acknowledge(
        sharing,
        member,
        said,
        version=context.api_version,
        may_renew=request.is_renew_ack,
        may_read=may_read(broker, context),
    )
    answers = broker.pace.result_of(passing)
    is_last = request.share_session_epoch == FINAL_EPOCH
    if isinstance(answers, dict) and not any(isinstance(answer, asyncio.Future) for answer in answers.values()):
        if is_last:
            sharing.end_session(member)
        return at_once(_respond(broker, context, member, cast("dict[TopicPartition, ErrorCode]", answers)))
    return _respond_later(broker, context, member, answers, is_last=is_last)


async def _respond_later(
    broker: Broker, context: Context, member: MemberKey, answers: Answers | Awaitable[Answers], *, is_last: bool
) -> ShareAcknowledgeResponse | EncodedResponse:
    passed = await answers if isinstance(answers, Awaitable) else answers
    if is_last:
        broker.sharing.end_session(member)
    making = broker.pace.result_of(_respond(broker, context, member, await settled(passed)))
    if isinstance(making, Awaitable):
        return await broker.answers.encode(await making, context.api_version)
    return making


def _respond(
    broker: Broker, context: Context, member: MemberKey, answers: dict[TopicPartition, ErrorCode]
) -> Generator[None, None, ShareAcknowledgeResponse]:
    topics: dict[bytes, ShareAcknowledgeResponse.Topic] = {}
    leaders = set()
    for (topic_id, index), error in answers.items():
        leader, epoch = (0, 0)
        if error in SENT_ELSEWHERE:
            leader, epoch = leader_of(broker, "", topic_id, index)
            leaders.add(leader)
        topic = topics.setdefault(topic_id, ShareAcknowledgeResponse.Topic(topic_id=topic_id, partitions=[]))
        topic.partitions.append(
            _Answer(
                partition_index=index,
                error_code=error,
                error_message=error.text or None,
                current_leader=_Answer.LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch),
            )
        )
        yield
    return ShareAcknowledgeResponse(
        error_code=ErrorCode.NONE,
        acquisition_lock_timeout_ms=broker.sharing.limits(member.group_id).lock_duration_ms,
        responses=list(topics.values()),
        node_endpoints=[
            ShareAcknowledgeResponse.NodeEndpoint(node_id=n.node_id, host=n.host, port=n.port, rack=n.rack)
            for n in node_endpoints(broker, context, leaders)
        ],
    )


def _refused(error: ErrorCode) -> ShareAcknowledgeResponse:
    return ShareAcknowledgeResponse(
        error_code=error, error_message=error.text, acquisition_lock_timeout_ms=0, responses=[], node_endpoints=[]
    )
