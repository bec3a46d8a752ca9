"""Process a ShareFetch of many partitions in time slices, so that other requests run in between.

The steps themselves are in `api/share_fetch.py`. The fetch registers in the purgatory before it reads, so that it
misses no change.
"""

from __future__ import annotations

from collections.abc import Generator, Hashable
from typing import TYPE_CHECKING

from blumfeld.broker.metadata.response_cache import awaited
from blumfeld.broker.share.share_session_cache import FINAL_EPOCH
from blumfeld.cluster.replica.purgatory import EXPIRED

if TYPE_CHECKING:
    from blumfeld.broker.api.share_fetch import News, ShareFetching
    from blumfeld.broker.context import Broker
    from blumfeld.broker.share.acknowledgements import Answers
    from blumfeld.protocol.frame import EncodedResponse
    from blumfeld.protocol.messages.share_fetch import ShareFetchRequest


async def share_fetch_in_turns(
    broker: Broker,
    request: ShareFetchRequest,
    version: int,
    work: ShareFetching,
    passing: Generator[None, None, Answers],
) -> EncodedResponse:
    """Apply the acknowledgements, then respond when there are records or errors or the wait time expires."""
    acknowledged = await awaited(broker.pace.result_of(passing))
    if request.share_session_epoch == FINAL_EPOCH:
        work.end_session()
    news = await _fetch(broker, request, work) if work.wants_records else {}
    return await broker.answers.encode(await awaited(work.respond(news, acknowledged)), version)


async def _fetch(broker: Broker, request: ShareFetchRequest, work: ShareFetching) -> News:
    monotonic = broker.env.clock.monotonic
    ends = monotonic() + request.max_wait_ms / 1000
    news = await awaited(broker.pace.result_of(work.look()))
    while not news and not work.is_overtaken:
        moved = broker.purgatory.wait(work.keys(), max(ends - monotonic(), 0) * 1000, _any)
        news = await awaited(broker.pace.result_of(work.look()))
        if news:
            moved.cancel()
        elif await moved is EXPIRED:
            return await awaited(broker.pace.result_of(work.look(is_last=True))) or {}
    return news or {}


def _any(key: Hashable) -> Hashable:
    return key
