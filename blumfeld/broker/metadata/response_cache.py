"""A cache of large encoded responses, built once in a worker thread and kept until the metadata changes.

After a failure, all clients request the same metadata at once and retry when they time out. A response with thousands
of partitions takes many milliseconds to build but almost no time to copy. The cache key must contain everything that
the response depends on, other than the image's topics and cluster.

Invariants:
- A response is based on the image that was current when it was requested, or on a later one.
- Per key, at most one build is running and at most one is queued, however many clients wait and however often the
  metadata changes. A queued build is cancelled when its last waiter leaves.
- The cache holds at most `MAX_CACHED_BYTES` and evicts the oldest responses first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, TypeAlias, TypeVar, cast

from blumfeld.concurrency.executor import ThreadPool
from blumfeld.protocol.frame import EncodedResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Reply
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import TopicImage
    from blumfeld.env.threads import Threads
    from blumfeld.protocol.schema import Response

MAX_KEPT_BYTES: Final = 16 << 20
FEW_PARTITIONS: Final = 100
"""The largest number of partitions described on the event loop, where it is faster than using a thread."""

R = TypeVar("R", bound="Response")
S = TypeVar("S")
Basis: TypeAlias = tuple[object, ...]
"""The parts of a metadata image that all cached responses depend on."""
T = TypeVar("T")


class Answers:
    """Encoded responses by key, for the most recently requested metadata image."""

    def __init__(self, threads: Threads) -> None:
        self._basis: Basis = ()
        self._made: dict[Hashable, EncodedResponse] = {}
        self._making: dict[Hashable, _Making] = {}
        self._kept_bytes = 0
        self._thread = ThreadPool(threads, "metadata")

    def give(
        self, image: MetadataImage, question: Hashable, version: int, make: Callable[[], Response]
    ) -> EncodedResponse | asyncio.Future[EncodedResponse]:
        """Return the cached response, or a future for it if it must be built.

        Args:
            cache_key: Everything that the response depends on, other than `version` and the image's topics and cluster.
            build: A function that builds the response. It runs in a worker thread and must not use mutable state.
        """
        basis = (image.topics, image.cluster)
        if not self._basis or any(old is not new for old, new in zip(self._basis, basis, strict=True)):
            self._basis, self._made, self._kept_bytes = basis, {}, 0
        key = (version, question)
        made = self._made.get(key)
        if made is not None:
            return made
        making = self._making.get(key)
        if making is None or not making.is_to_be(self._basis, make):
            making = self._making[key] = _Making(self._thread, version, self._basis, make)
            making.future.add_done_callback(partial(self._finish, key, making))
        return making.join()

    def encoded(self, response: Response | asyncio.Future[R], version: int) -> Reply[Response | EncodedResponse]:
        """Return a ready response as is. Encode a time-sliced response in a worker thread, because it is large."""
        return self._encode_later(response, version) if isinstance(response, asyncio.Future) else response

    async def _encode_later(self, response: asyncio.Future[R], version: int) -> EncodedResponse:
        return await self.encode(await response, version)

    def encode(self, response: Response, version: int) -> asyncio.Future[EncodedResponse]:
        """Encode a large response in a worker thread without caching it."""
        return self._thread.do(lambda: EncodedResponse(response, version))

    def _finish(self, key: Hashable, making: _Making, future: asyncio.Future[EncodedResponse]) -> None:
        if self._making.get(key) is making:
            del self._making[key]
        if future.cancelled() or future.exception() is not None or making.basis is not self._basis:
            return
        answer = self._made[key] = future.result()
        self._kept_bytes += answer.size
        while self._kept_bytes > MAX_KEPT_BYTES:
            self._kept_bytes -= self._made.pop(next(iter(self._made))).size


class _Making:
    """A queued or running response build and the number of its waiters."""

    __slots__ = ("_to_do", "_version", "_waiting", "basis", "future")

    def __init__(self, thread: ThreadPool, version: int, basis: Basis, make: Callable[[], Response]) -> None:
        self.basis = basis
        self._to_do = [make]
        self._version = version
        self._waiting = 0
        self.future = thread.do(self._make)

    def _make(self) -> EncodedResponse:
        return EncodedResponse(self._to_do.pop()(), self._version)

    def is_to_be(self, basis: Basis, make: Callable[[], Response]) -> bool:
        """Return whether this build can serve `basis`. A build that has not started is switched to the new basis."""
        if self.future.cancelled():
            return False
        if self.basis is not basis:
            try:
                self._to_do[0] = make  # atomic: the thread pops either the old function or the new one
            except IndexError:
                return False
            self.basis = basis
        return True

    def join(self) -> asyncio.Future[EncodedResponse]:
        """Add a waiter and return a future that it can cancel without affecting the others."""
        self._waiting += 1
        own = asyncio.shield(self.future)
        own.add_done_callback(self._leave)
        return own

    def _leave(self, _: asyncio.Future[EncodedResponse]) -> None:
        self._waiting -= 1
        if not self._waiting and not self.future.done():
            self.future.cancel()


class _OneByOne(Generic[S, T]):
    """A lazily evaluated sequence that an encoder can use in place of a list."""

    def __init__(self, sources: Sequence[S], describe: Callable[[S], T]) -> None:
        self._sources = sources
        self._describe = describe

    def __len__(self) -> int:
        return len(self._sources)

    def __iter__(self) -> Iterator[T]:
        return map(self._describe, self._sources)


def one_by_one(sources: Sequence[S], describe: Callable[[S], T]) -> list[T]:
    """Return a list-like object that creates each element during encoding, so that only one exists at a time."""
    return cast("list[T]", _OneByOne(sources, describe))


async def awaited(answer: T | Awaitable[T]) -> T:
    """Return a value, awaiting it first if it is awaitable."""
    return await answer if isinstance(answer, Awaitable) else answer


def are_few(topics: Iterable[TopicImage | None]) -> bool:
    """Return whether these topics have few enough partitions to be described on the event loop."""
    left = FEW_PARTITIONS
    for topic in topics:
        left -= 1 if topic is None else 1 + len(topic.partitions)
        if left < 0:
            return False
    return True
