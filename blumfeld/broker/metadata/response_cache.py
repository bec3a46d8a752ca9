"""Long answers that many are given: made once, in a thread, and kept until metadata move.

After a failure all clients ask for the same at once, and ask again when their time is up. An answer about thousands of
partitions takes many milliseconds to make, and none to copy.

Owns the encoded answers of one image. What a question is, its key says: everything on which the answer depends besides
topics and cluster of the image.

Invariants
- An answer is of the image that was current when it was asked for, or of a later one.
- One question is being worked on once, however many ask, and waits once more at most, however often metadata move; when
  nobody waits for it any more, it is given up if it has not been begun.
- `MAX_KEPT_BYTES` bounds what is kept: the oldest go first.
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
"""Up to so many are described at once: it takes less than a thread does."""

R = TypeVar("R", bound="Response")
S = TypeVar("S")
Basis: TypeAlias = tuple[object, ...]
"""What of an image all answers depend on."""
T = TypeVar("T")


class Answers:
    """Answers by question, for the newest metadata that anybody has asked about."""

    def __init__(self, threads: Threads) -> None:
        self._basis: Basis = ()
        self._made: dict[Hashable, EncodedResponse] = {}
        self._making: dict[Hashable, _Making] = {}
        self._kept_bytes = 0
        self._thread = ThreadPool(threads, "metadata")

    def give(
        self, image: MetadataImage, question: Hashable, version: int, make: Callable[[], Response]
    ) -> EncodedResponse | asyncio.Future[EncodedResponse]:
        """The answer, or the future of it.

        Args:
            question: what the answer depends on, besides `version` and the topics and the cluster of `image`.
            make: called in a thread; must touch nothing that changes.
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
        """What took more than a turn to make takes long to encode, too: a thread does it."""
        return self._encode_later(response, version) if isinstance(response, asyncio.Future) else response

    async def _encode_later(self, response: asyncio.Future[R], version: int) -> EncodedResponse:
        return await self.encode(await response, version)

    def encode(self, response: Response, version: int) -> asyncio.Future[EncodedResponse]:
        """A long response for one alone, in its bytes."""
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
    """An answer that is being made, or waits to be, and how many wait for it."""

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
        """Whether it is, or can still become, the answer by this basis."""
        if self.future.cancelled():
            return False
        if self.basis is not basis:
            try:
                self._to_do[0] = make  # all at once: the thread takes either the old one or this
            except IndexError:
                return False
            self.basis = basis
        return True

    def join(self) -> asyncio.Future[EncodedResponse]:
        """Wait, too."""
        self._waiting += 1
        own = asyncio.shield(self.future)
        own.add_done_callback(self._leave)
        return own

    def _leave(self, _: asyncio.Future[EncodedResponse]) -> None:
        self._waiting -= 1
        if not self._waiting and not self.future.done():
            self.future.cancel()


class _OneByOne(Generic[S, T]):
    """Looks like a list to an encoder."""

    def __init__(self, sources: Sequence[S], describe: Callable[[S], T]) -> None:
        self._sources = sources
        self._describe = describe

    def __len__(self) -> int:
        return len(self._sources)

    def __iter__(self) -> Iterator[T]:
        return map(self._describe, self._sources)


def one_by_one(sources: Sequence[S], describe: Callable[[S], T]) -> list[T]:
    """An array whose elements are made when they are encoded: so there is one at a time, and no garbage to collect."""
    return cast("list[T]", _OneByOne(sources, describe))


async def awaited(answer: T | Awaitable[T]) -> T:
    """An answer that may be there or to come."""
    return await answer if isinstance(answer, Awaitable) else answer


def are_few(topics: Iterable[TopicImage | None]) -> bool:
    """Whether these topics have so few partitions that describing them takes no time worth mentioning."""
    left = FEW_PARTITIONS
    for topic in topics:
        left -= 1 if topic is None else 1 + len(topic.partitions)
        if left < 0:
            return False
    return True
