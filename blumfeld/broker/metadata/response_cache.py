"""A cache of large encoded responses. Each is built once in a worker thread and kept until the metadata changes.

After a failure, all clients request the same metadata at once and retry when they time out. A response with thousands
of partitions takes many milliseconds to build but almost no time to copy. The cache key must contain everything that
the response depends on, other than the topics and brokers in the metadata image.

Invariants:
- A response is based on the image that was current when it was requested, or on a later one.
- Per key, at most one build is running and at most one is queued, however many clients wait and however often the
  metadata changes. A queued build is cancelled when its last waiter leaves.
- The cache holds at most `MAX_CACHED_BYTES` and evicts the oldest responses first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, TypeAlias, TypeVar, cast

from blumfeld.concurrency.executor import ThreadPool
from blumfeld.env.shielding import shield
from blumfeld.protocol.frame import EncodedResponse

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import TopicImage
    from blumfeld.concurrency.awaitables import Reply
    from blumfeld.env.threads import Threads
    from blumfeld.protocol.schema import Response

MAX_CACHED_BYTES: Final = 16 << 20
MAX_INLINE_PARTITIONS: Final = 100
"""The largest number of partitions whose metadata is built on the event loop instead of in a worker thread."""

R = TypeVar("R", bound="Response")
S = TypeVar("S")
Basis: TypeAlias = tuple[object, ...]
"""The parts of a metadata image that all cached responses depend on."""
T = TypeVar("T")


class ResponseCache:
    """A cache of large encoded responses, which is cleared when the topics or brokers change."""

    def __init__(self, threads: Threads) -> None:
        self._basis: Basis = ()
        self._cached: dict[Hashable, EncodedResponse] = {}
        self._builds: dict[Hashable, _PendingBuild] = {}
        self._cached_bytes = 0
        self._thread = ThreadPool(threads, "metadata")

    def get_or_build(
        self, image: MetadataImage, cache_key: Hashable, version: int, build: Callable[[], Response]
    ) -> EncodedResponse | asyncio.Future[EncodedResponse]:
        """Return the cached response, or a future for it if it must be built.

        Args:
            cache_key: Everything that the response depends on, other than `version` and the topics and brokers in the
                metadata image.
            build: A function that builds the response. It runs in a worker thread and must not use mutable state.
        """
        basis = (image.topics, image.cluster)
        if not self._basis or any(old is not new for old, new in zip(self._basis, basis, strict=True)):
            self._basis, self._cached, self._cached_bytes = basis, {}, 0
        key = (version, cache_key)
        if (finished := self._builds.get(key)) is not None and finished.future.done():
            self._finish(key, finished, finished.future)  # Its callback runs only in the loop's next iteration.
        cached = self._cached.get(key)
        if cached is not None:
            return cached
        pending = self._builds.get(key)
        if pending is None or not pending.retarget(self._basis, build):
            pending = self._builds[key] = _PendingBuild(self._thread, version, self._basis, build)
            pending.future.add_done_callback(partial(self._finish, key, pending))
        return pending.join()

    def encode_if_deferred(
        self, response: Response | asyncio.Future[R], version: int
    ) -> Reply[Response | EncodedResponse]:
        """If `response` is a future, wait for its result and encode the result in a worker thread.

        Only large responses arrive as futures, because they are built in time slices. A response that is not a future
        is returned unchanged.
        """
        return self._encode_later(response, version) if isinstance(response, asyncio.Future) else response

    async def _encode_later(self, response: asyncio.Future[R], version: int) -> EncodedResponse:
        return await self.encode(await response, version)

    def encode(self, response: Response, version: int) -> asyncio.Future[EncodedResponse]:
        """Encode a large response in a worker thread without caching it."""
        return self._thread.do(lambda: EncodedResponse(response, version))

    def _finish(self, key: Hashable, pending: _PendingBuild, future: asyncio.Future[EncodedResponse]) -> None:
        if self._builds.get(key) is not pending:
            return
        del self._builds[key]
        if future.cancelled() or future.exception() is not None or pending.basis is not self._basis:
            return
        result = self._cached[key] = future.result()
        self._cached_bytes += result.size
        while self._cached_bytes > MAX_CACHED_BYTES:
            self._cached_bytes -= self._cached.pop(next(iter(self._cached))).size


class _PendingBuild:
    """A queued or running job that builds one response in a worker thread, and the number of its waiting requests."""

    __slots__ = ("_to_do", "_version", "_waiting", "basis", "future")

    def __init__(self, thread: ThreadPool, version: int, basis: Basis, build: Callable[[], Response]) -> None:
        self.basis = basis
        self._to_do = [build]
        self._version = version
        self._waiting = 0
        self.future = thread.do(self._build)

    def _build(self) -> EncodedResponse:
        return EncodedResponse(self._to_do.pop()(), self._version)

    def retarget(self, basis: Basis, build: Callable[[], Response]) -> bool:
        """Try to make this job build its response from the metadata in `basis`, and return whether it will.

        A job that has not started yet is switched to that metadata. A running job cannot be switched, so the result is
        True only if it already uses that metadata.
        """
        if self.basis is not basis:
            try:
                self._to_do[0] = build  # atomic: the thread pops either the old function or the new one
            except IndexError:
                return False
            self.basis = basis
        return True

    def join(self) -> asyncio.Future[EncodedResponse]:
        """Return a future for the response. Cancelling it does not affect other requests that wait for it."""
        self._waiting += 1
        future = shield(self.future)
        future.add_done_callback(self._leave)
        return future

    def _leave(self, _: asyncio.Future[EncodedResponse]) -> None:
        self._waiting -= 1
        if not self._waiting and not self.future.done():
            self.future.cancel()


class _LazyList(Generic[S, T]):
    """A lazily evaluated sequence that an encoder can use in place of a list."""

    def __init__(self, sources: Sequence[S], describe: Callable[[S], T]) -> None:
        self._sources = sources
        self._describe = describe

    def __len__(self) -> int:
        return len(self._sources)

    def __iter__(self) -> Iterator[T]:
        return map(self._describe, self._sources)


def lazy_list(sources: Sequence[S], describe: Callable[[S], T]) -> list[T]:
    """Return a list-like object that creates its elements during encoding.

    Only one element exists at a time.
    """
    return cast("list[T]", _LazyList(sources, describe))


def have_few_partitions(topics: Iterable[TopicImage | None]) -> bool:
    """Return whether these topics have few enough partitions to be described on the event loop."""
    remaining = MAX_INLINE_PARTITIONS
    for topic in topics:
        remaining -= 1 if topic is None else 1 + len(topic.partitions)
        if remaining < 0:
            return False
    return True
