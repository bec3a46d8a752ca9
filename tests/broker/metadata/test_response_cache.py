"""Tests for the cache that shares, invalidates and cancels expensive responses."""

from __future__ import annotations

import asyncio
import threading

import pytest

from blumfeld.broker.metadata import response_cache as module
from blumfeld.broker.metadata.response_cache import ResponseCache
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.cluster.metadata.topics import TopicsImage
from blumfeld.env.threads import RealThreads
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.messages.list_groups import ListGroupsResponse

KEY, VERSION = "who?", 0


class CacheHarness:
    """A response cache whose builder blocks until the test releases it and counts its calls."""

    def __init__(self) -> None:
        self.builds = 0
        self.release = threading.Event()
        self.cache = ResponseCache(RealThreads())
        self.image = MetadataImage()

    def make(self) -> ListGroupsResponse:
        assert self.release.wait(60)
        self.builds += 1
        return ListGroupsResponse(error_code=self.builds, groups=[])

    def get(self, key: str = KEY) -> EncodedResponse | asyncio.Future[EncodedResponse]:
        return self.cache.get_or_build(self.image, key, VERSION, self.make)

    def get_pending(self, key: str = KEY) -> asyncio.Future[EncodedResponse]:
        response = self.get(key)
        assert isinstance(response, asyncio.Future)
        return response


def code(response: EncodedResponse) -> int:
    return ListGroupsResponse.decode(b"".join(map(bytes, response.encode_parts(VERSION))), VERSION).error_code


async def test_concurrent_requests_share_one_response() -> None:
    harness = CacheHarness()
    pending = [harness.get_pending() for _ in range(100)]
    harness.release.set()
    assert {code(response) for response in await asyncio.gather(*pending)} == {1}
    later = harness.get()
    assert isinstance(later, EncodedResponse)
    assert (code(later), harness.builds) == (1, 1)


async def test_build_that_has_just_failed_is_not_shared(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = CacheHarness()
    failed, built = (asyncio.get_running_loop().create_future() for _ in range(2))
    builds = [failed, built]
    monkeypatch.setattr(module.ThreadPool, "do", lambda _pool, _work: builds.pop(0))
    first = harness.get_pending()
    failed.set_exception(ZeroDivisionError())
    second = harness.get_pending()  # The callbacks of the failed build have not run yet.
    built.set_result(EncodedResponse(ListGroupsResponse(error_code=1, groups=[]), VERSION))
    with pytest.raises(ZeroDivisionError):
        await first
    assert code(await second) == 1


async def test_topic_change_invalidates_the_cache_but_a_new_offset_does_not() -> None:
    harness = CacheHarness()
    harness.release.set()
    await harness.get_pending()
    harness.image = harness.image._replace(offset=7)
    assert isinstance(harness.get(), EncodedResponse)
    harness.image = harness.image._replace(topics=TopicsImage({}, {}))
    assert code(await harness.get_pending()) == 2


async def test_outdated_response_goes_to_earlier_requests_and_is_not_cached() -> None:
    harness = CacheHarness()
    before = harness.get_pending()
    harness.image = harness.image._replace(topics=TopicsImage({}, {}))
    after = harness.get_pending()
    harness.release.set()
    assert (code(await before), code(await after)) == (1, 2)
    kept = harness.get()
    assert isinstance(kept, EncodedResponse)
    assert code(kept) == 2


async def test_build_is_skipped_when_all_requests_are_cancelled() -> None:
    harness = CacheHarness()
    first = harness.get_pending("first")
    given_up, shared = (
        [harness.get_pending("second") for _ in range(3)],
        [harness.get_pending("third") for _ in range(2)],
    )
    for pending in [*given_up, shared[0]]:
        pending.cancel()
    for _ in range(10):  # Cancellation passes through one future per event loop iteration.
        await asyncio.sleep(0)
    harness.release.set()
    assert (code(await first), code(await shared[1]), harness.builds) == (1, 2, 2)
    assert code(await harness.get_pending("second")) == 3


async def test_oldest_response_is_evicted_at_the_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = CacheHarness()
    harness.release.set()
    size = (await harness.get_pending("first")).size
    monkeypatch.setattr(module, "MAX_CACHED_BYTES", 2 * size)
    await harness.get_pending("second")
    await harness.get_pending("third")
    assert isinstance(harness.get("third"), EncodedResponse)
    assert isinstance(harness.get("second"), EncodedResponse)
    assert code(await harness.get_pending("first")) == 4


async def test_failure_reaches_all_requests_and_is_not_cached() -> None:
    harness = CacheHarness()

    def fail() -> ListGroupsResponse:
        raise ZeroDivisionError

    pending = [harness.cache.get_or_build(harness.image, KEY, VERSION, fail) for _ in range(2)]
    for each in pending:
        assert isinstance(each, asyncio.Future)
        with pytest.raises(ZeroDivisionError):
            await each
    harness.release.set()
    assert code(await harness.get_pending()) == 1


async def test_frequent_metadata_changes_queue_at_most_one_rebuild() -> None:
    harness = CacheHarness()
    pending = [harness.get_pending()]
    for _ in range(20):
        harness.image = harness.image._replace(topics=TopicsImage({}, {}))
        pending.append(harness.get_pending())
    harness.release.set()
    given = [code(response) for response in await asyncio.gather(*pending)]
    assert given[0] == 1
    assert set(given[1:]) == {harness.builds}
    assert harness.builds <= 2
    assert isinstance(harness.get(), EncodedResponse)
