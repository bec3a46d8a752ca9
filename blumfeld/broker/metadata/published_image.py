"""Metadata as this broker has published it, and those who wait for it to move.

Owns the one key in the purgatory under which they wait.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.purgatory import EXPIRED

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord

METADATA: Final = "metadata"
LONGEST_MS: Final = 1_000
"""A change that comes at the same time as another one may pass unseen."""


def publish(broker: Broker, image: MetadataImage) -> None:
    """Replicas and coordinators have applied `image`: serve by it, and wake who waited for it."""
    broker.image = image
    broker.purgatory.check(METADATA)


async def wait_for_metadata(broker: Broker, condition: Callable[[MetadataImage], bool], timeout_ms: float) -> bool:
    """Whether the published metadata meets `condition` within the time."""
    if condition(broker.image):
        return True
    if timeout_ms <= 0:
        return False

    def attempt(key: Hashable) -> bool | None:
        met = condition(broker.image)
        return met if met or key is EXPIRED else None

    return await broker.purgatory.wait([METADATA], timeout_ms, attempt)


async def wait_for_acls(broker: Broker, condition: Callable[[Mapping[bytes, AccessControlEntryRecord]], bool]) -> None:
    """Wait until the ACLs meet `condition`. They may be very many: the same ones are not looked at twice."""
    seen: Mapping[bytes, AccessControlEntryRecord] | None = None

    def is_met(image: MetadataImage) -> bool:
        nonlocal seen
        if image.security.acls is seen:
            return False
        seen = image.security.acls
        return condition(seen)

    await wait_for_metadata(broker, is_met, LONGEST_MS)


async def wait_for_changes(
    broker: Broker, before: MetadataImage, parts: Callable[[MetadataImage], Sequence[object]]
) -> None:
    """Wait until none of these is as it was `before`: what the controller has changed is then told here, too."""
    known = parts(before)

    def are_changed(image: MetadataImage) -> bool:
        return all(now != then for now, then in zip(parts(image), known, strict=True))

    await wait_for_metadata(broker, are_changed, LONGEST_MS)
