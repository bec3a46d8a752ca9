"""The schema registry service, which runs reads and writes against the store and parses schemas in threads.

Invariants:
- A change is acknowledged only after it is committed to the topic and applied.
- An error such as "not found" is based on a state that was current when the request arrived. A successful read may use
  an older state while the cluster is unavailable, so that serializers keep working, unless its log is known to be gone.
- No lock that other subjects need is held while a schema is parsed. Large parsing jobs run in a separate thread, so
  that they do not delay small ones.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final, TypeVar
from weakref import WeakValueDictionary

from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.protocol.errors import ProtocolError
from blumfeld.registry.analysis import Digests, Job, Parser, Pending, Results
from blumfeld.registry.errors import Code, RegistryError
from blumfeld.schemas.errors import InvalidSchemaError

if TYPE_CHECKING:
    from blumfeld.env.environment import Env
    from blumfeld.registry.decisions import Decision
    from blumfeld.registry.state import State
    from blumfeld.registry.store import Store

T = TypeVar("T")

REQUEST_TIMEOUT_S: Final = 30.0
CATCH_UP_WAIT_S: Final = 3.0
"""How long a read waits for the latest records of the schemas topic.

After this time, the read uses the state in memory.
"""
CACHED_WAIT_S: Final = 0.25
"""How long a lookup by schema ID or GUID waits for the latest records of the schemas topic.

After this time, the lookup uses the state in memory. The wait is short because only a permanent delete can change the
result of such a lookup.
"""
CACHED_MAX_AGE_S: Final = 1.0
"""The maximum age of the in-memory state with which a lookup by schema ID or GUID is served directly."""
LARGE_JOB_CHARS: Final = 64 << 10
_STORE_ERRORS: Final = (ClientError, NodeConnectionError, ProtocolError)


class Registry:
    """A schema registry instance, which runs reads and writes against the `_schemas` topic.

    Its methods raise only RegistryError.
    """

    def __init__(self, env: Env, store: Store) -> None:
        self._clock = env.clock
        self._store = store
        self._small_jobs = ThreadPool(env.threads, "schemas", 2)
        self._large_jobs = ThreadPool(env.threads, "large-schemas")
        self._digests: dict[bytes, Digests | None] = {}
        self._append_lock = asyncio.Lock()
        self._subject_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def close(self) -> None:
        """Close the store and stop the threads."""
        await self._store.close()
        await self._small_jobs.close()
        await self._large_jobs.close()

    def peek(self, query: Callable[[State, Results], T]) -> T:
        """Run a query on the state in memory, without reading the topic. The query must not parse schemas."""
        return query(self._store.state, Results())

    async def read(self, query: Callable[[State, Results], T], *, cached: bool = False) -> T:
        """Catch up with the schemas topic, then run a read-only query and return its result.

        If catching up fails or exceeds a short timeout, the query runs on the state in memory, which can be stale. If
        the query then fails, for example with "not found", this method tries to catch up without that timeout and
        repeats the query. With `cached`, the first attempt to catch up is skipped if the state in memory is at most
        `CACHED_MAX_AGE_S` seconds old.
        """
        async with self._request():
            return await self._read(query, Results(), cached=cached)

    async def write(self, subject: str, decide: Callable[[State, Results], Decision[T]]) -> T:
        """Run an operation that changes a subject, append its records to the topic, and return its result."""
        results = Results()
        async with self._request():
            decision = await self._read(decide, results)
            if not decision.records:
                return decision.result
            # Changes of one subject take turns, because each invalidates the compatibility checks of the others.
            async with self._subject_locks.setdefault(subject, asyncio.Lock()):
                while True:
                    try:
                        async with self._append_lock:
                            decision = decide(await self._store.usable_state(), results)
                            if not decision.records or await self._store.append(decision.records):
                                return decision.result
                    except Pending as pending:
                        await self._compute(pending.job, results)

    @asynccontextmanager
    async def _request(self) -> AsyncIterator[None]:
        """Limit the duration of a registry request, and convert its exceptions to RegistryError."""
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                yield
        except InvalidSchemaError as error:
            raise RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {error}") from None
        except _STORE_ERRORS as error:
            raise RegistryError(Code.STORE_ERROR, f"Cannot use topic {self._store.topic}: {error}") from error
        except TimeoutError:
            raise RegistryError(
                Code.TIMEOUT,
                f"The request timed out after {REQUEST_TIMEOUT_S:.0f} s. If it was a write, it may still be applied. "
                f"Check that topic {self._store.topic} has enough in-sync replicas, and retry.",
            ) from None

    async def _read(self, query: Callable[[State, Results], T], results: Results, *, cached: bool = False) -> T:
        is_current = False
        if not cached or self._clock.monotonic() - self._store.caught_up_at > CACHED_MAX_AGE_S:
            is_current = await self._try_catch_up(CACHED_WAIT_S if cached else CATCH_UP_WAIT_S)
        try:
            return await self._evaluate(query, results)
        except (RegistryError, InvalidSchemaError):
            if is_current:
                raise
        await self._store.catch_up()
        return await self._evaluate(query, results)

    async def _try_catch_up(self, timeout_s: float) -> bool:
        try:
            async with asyncio.timeout(timeout_s):
                await self._store.catch_up()
        except (TimeoutError, *_STORE_ERRORS):
            return False
        return True

    async def _evaluate(self, query: Callable[[State, Results], T], results: Results) -> T:
        while True:
            try:
                return query(await self._store.usable_state(), results)
            except Pending as pending:
                await self._compute(pending.job, results)

    async def _compute(self, job: Job[Any], results: Results) -> None:
        pool = self._large_jobs if job.size > LARGE_JOB_CHARS else self._small_jobs
        is_abandoned = False
        try:
            await pool.do(results.compute, job, Parser(self._digests, lambda: is_abandoned))
        finally:
            is_abandoned = True
