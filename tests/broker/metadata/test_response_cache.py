"""Tests for the cache that shares, invalidates and cancels expensive responses."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable

import pytest

from blumfeld.broker.metadata import response_cache as module
from blumfeld.broker.metadata.response_cache import Answers
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.cluster.metadata.topics import TopicsImage
from blumfeld.env.threads import RealThreads
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.messages.list_groups import ListGroupsResponse

QUESTION, VERSION = "who?", 0


class Clerk:
    """A response cache whose builder blocks until the test releases it and counts its calls."""

    def __init__(self) -> None:
        self.made = 0
        self.may_go_on = threading.Event()
        self.answers = Answers(RealThreads())
        self.image = MetadataImage()

    def make(self) -> ListGroupsResponse:
        assert self.may_go_on.wait(60)
        self.made += 1
        return ListGroupsResponse(error_code=self.made, groups=[])

    def ask(self, question: str = QUESTION) -> EncodedResponse | asyncio.Future[EncodedResponse]:
        return self.answers.give(self.image, question, VERSION, self.make)

    def asks(self, question: str = QUESTION) -> asyncio.Future[EncodedResponse]:
        answer = self.ask(question)
        assert isinstance(answer, asyncio.Future)
        return answer


def code(answer: EncodedResponse) -> int:
    return ListGroupsResponse.decode(b"".join(map(bytes, answer.encode_parts(VERSION))), VERSION).error_code


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


async def test_concurrent_requests_share_one_response() -> None:
    clerk = Clerk()
    asking = [clerk.asks() for _ in range(100)]
    clerk.may_go_on.set()
    assert {code(answer) for answer in await asyncio.gather(*asking)} == {1}
    later = clerk.ask()
    assert isinstance(later, EncodedResponse)
    assert (code(later), clerk.made) == (1, 1)


async def test_topic_change_invalidates_the_cache_but_a_new_offset_does_not() -> None:
    clerk = Clerk()
    clerk.may_go_on.set()
    await clerk.asks()
    clerk.image = clerk.image._replace(offset=7)
    assert isinstance(clerk.ask(), EncodedResponse)
    clerk.image = clerk.image._replace(topics=TopicsImage({}, {}))
    assert code(await clerk.asks()) == 2


async def test_outdated_response_goes_to_earlier_requests_and_is_not_cached() -> None:
    clerk = Clerk()
    before = clerk.asks()
    clerk.image = clerk.image._replace(topics=TopicsImage({}, {}))
    after = clerk.asks()
    clerk.may_go_on.set()
    assert (code(await before), code(await after)) == (1, 2)
    kept = clerk.ask()
    assert isinstance(kept, EncodedResponse)
    assert code(kept) == 2


async def test_build_is_skipped_when_all_requests_are_cancelled() -> None:
    clerk = Clerk()
    first = clerk.asks("first")
    given_up, shared = [clerk.asks("second") for _ in range(3)], [clerk.asks("third") for _ in range(2)]
    for asking in [*given_up, shared[0]]:
        asking.cancel()
    for _ in range(10):  # Cancellation passes through one future per event loop iteration.
        await asyncio.sleep(0)
    clerk.may_go_on.set()
    assert (code(await first), code(await shared[1]), clerk.made) == (1, 2, 2)
    assert code(await clerk.asks("second")) == 3


async def test_oldest_response_is_evicted_at_the_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    clerk = Clerk()
    clerk.may_go_on.set()
    size = (await clerk.asks("first")).size
    monkeypatch.setattr(module, "MAX_KEPT_BYTES", 2 * size)
    await clerk.asks("second")
    await clerk.asks("third")
    assert isinstance(clerk.ask("third"), EncodedResponse)
    assert isinstance(clerk.ask("second"), EncodedResponse)
    assert code(await clerk.asks("first")) == 4


async def test_failure_reaches_all_requests_and_is_not_cached() -> None:
    clerk = Clerk()

    def fail() -> ListGroupsResponse:
        raise ZeroDivisionError

    asking = [clerk.answers.give(clerk.image, QUESTION, VERSION, fail) for _ in range(2)]
    for each in asking:
        assert isinstance(each, asyncio.Future)
        with pytest.raises(ZeroDivisionError):
            await each
    clerk.may_go_on.set()
    assert code(await clerk.asks()) == 1


async def test_frequent_metadata_changes_queue_at_most_one_rebuild() -> None:
    clerk = Clerk()
    asking = [clerk.asks()]
    for _ in range(20):
        clerk.image = clerk.image._replace(topics=TopicsImage({}, {}))
        asking.append(clerk.asks())
    clerk.may_go_on.set()
    given = [code(answer) for answer in await asyncio.gather(*asking)]
    assert given[0] == 1
    assert set(given[1:]) == {clerk.made}
    assert clerk.made <= 2
    assert isinstance(clerk.ask(), EncodedResponse)
