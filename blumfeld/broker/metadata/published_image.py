"""Publish new metadata images on a broker and let requests wait for metadata changes."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.purgatory import EXPIRED

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.protocol.messages.metadata_log import AccessControlEntryRecord

METADATA: Final = "metadata"
MAX_CHANGE_WAIT_MS: Final = 1_000
"""The maximum time to wait for a change to appear in this broker's metadata.

The change may never appear, because a concurrent request can restore the old value.
"""


def publish(broker: Broker, image: MetadataImage) -> None:
    """Make `image` the broker's current metadata, and wake the requests that wait for a metadata change.

    The replicas and coordinators must already have applied the image.
    """
    broker.image = image
    broker.purgatory.check(METADATA)


async def wait_for_metadata(broker: Broker, condition: Callable[[MetadataImage], bool], timeout_ms: float) -> bool:
    """Wait until the published metadata satisfies `condition`. Return False on timeout."""
    if condition(broker.image):
        return True
    if timeout_ms <= 0:
        return False

    def try_complete(key: Hashable) -> bool | None:
        met = condition(broker.image)
        return met if met or key is EXPIRED else None

    return await broker.purgatory.wait([METADATA], timeout_ms, try_complete)


async def wait_for_acls(broker: Broker, condition: Callable[[Mapping[bytes, AccessControlEntryRecord]], bool]) -> None:
    """Wait until the ACLs in this broker's metadata satisfy `condition`, for at most one second.

    There may be many ACLs, so the condition is evaluated again only when they change.
    """
    seen: Mapping[bytes, AccessControlEntryRecord] | None = None

    def is_met(image: MetadataImage) -> bool:
        nonlocal seen
        if image.security.acls is seen:
            return False
        seen = image.security.acls
        return condition(seen)

    await wait_for_metadata(broker, is_met, MAX_CHANGE_WAIT_MS)


async def wait_for_changes(
    broker: Broker, before: MetadataImage, parts: Callable[[MetadataImage], Sequence[object]]
) -> None:
    """Wait up to one second for a set of changes to appear in this broker's metadata.

    `before` is the metadata image from before the changes. `parts` is a function that takes an image and returns the
    values that are expected to change. The wait ends when every one of those values differs from its value in `before`.
    """
    known = parts(before)

    def are_changed(image: MetadataImage) -> bool:
        return all(now != then for now, then in zip(parts(image), known, strict=True))

    await wait_for_metadata(broker, are_changed, MAX_CHANGE_WAIT_MS)
