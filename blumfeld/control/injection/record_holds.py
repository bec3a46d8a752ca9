"""Hold back the first records that new connections fetch, so that the test kit can read a program's output before them.

Invariant: a hold expires `LEASE_S` after its last renewal, so a caller that was killed blocks no client for longer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.control.injection.connection_activity import ConnectionActivity

LEASE_S: Final = 10.0


class Hold(NamedTuple):
    """The connections whose records of some topics are held back.

    Attributes:
        after: For each listener, the ID of the last connection that is too old to be held.
        exempt: The newer connections that are not held either, as `LISTENER/ID`.
    """

    topic_ids: frozenset[bytes]
    after: Mapping[str, int]
    exempt: frozenset[str]

    def applies(self, listener: str, connection_id: int, activity: ConnectionActivity) -> bool:
        """Return whether a connection is held, and a fetch of it has returned records of the topics."""
        is_held = connection_id > self.after.get(listener, 0) and f"{listener}/{connection_id}" not in self.exempt
        return is_held and not self.topic_ids.isdisjoint(activity.first_records_s)


class RecordHolds:
    """The holds of one broker. Each has a name, so that several callers can share the broker."""

    def __init__(self) -> None:
        self._holds: dict[str, tuple[Hold, asyncio.TimerHandle]] = {}
        self._changed = asyncio.Event()

    def renew(self, name: str, hold: Hold) -> None:
        """Add a hold, or replace the one with this name."""
        self.release(name)
        self._holds[name] = hold, asyncio.get_running_loop().call_later(LEASE_S, self.release, name)

    def release(self, name: str) -> None:
        """Remove a hold, if it exists."""
        if name in self._holds:
            _, expiry = self._holds.pop(name)
            expiry.cancel()
            self._changed.set()
            self._changed = asyncio.Event()

    def apply(self, listener: str, connection_id: int, activity: ConnectionActivity, response: Any) -> Any:
        """Return a response, or an awaitable that yields it once no hold applies to its connection."""
        if not self._holds:
            return response

        def is_held() -> bool:
            return any(hold.applies(listener, connection_id, activity) for hold, _ in self._holds.values())

        async def when_released() -> Any:
            while is_held():
                await self._changed.wait()
            return response

        return when_released() if is_held() else response
