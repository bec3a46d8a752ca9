"""From committed metadata to published images: one loader a node.

Owns the newest published image and a metadata transaction that has begun (KIP-868). Knows nothing of what publishers
do with an image.

Invariants
- Publishers see whole batches only, and nothing of a metadata transaction before its end; an aborted one never was.
- Each delta starts from the image published before it; offsets ascend without a gap.
- A record that cannot be replayed is fatal: the node stops rather than go on with another truth than the cluster's.
- So is a feature finalized at a level that this version does not support: the cluster has moved on, or the directory
  comes from a newer one.
"""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING, Final, Protocol

from blumfeld.cluster.metadata.delta import MetadataDelta, difference
from blumfeld.cluster.metadata.features import UnsupportedFeature, refuse_unsupported
from blumfeld.cluster.metadata.image import EMPTY_IMAGE, MetadataImage
from blumfeld.protocol.messages.metadata_log import (
    AbortTransactionRecord,
    BeginTransactionRecord,
    EndTransactionRecord,
    FeatureLevelRecord,
    decode_metadata_record,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from blumfeld.cluster.metadata.cluster import VersionRange
    from blumfeld.cluster.raft.listener import CommittedBatch, LeaderAndEpoch, Snapshot
    from blumfeld.protocol.schema import Record

_log = logging.getLogger("blumfeld.cluster.loader")

_LOOKED_AT: Final = frozenset(
    (BeginTransactionRecord, EndTransactionRecord, AbortTransactionRecord, FeatureLevelRecord)
)
"""What is more to the loader than something to replay."""


class Publisher(Protocol):
    """Somebody who acts on metadata."""

    def __call__(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """Metadata moved by `delta` to `image`. Must not raise."""
        ...


class MetadataLoader:
    """A raft listener that replays what is committed and publishes images.

    Args:
        on_fault: called with what happened when metadata cannot be replayed; the node stops.
        supported: levels by feature that this version knows; None: any will do.
    """

    def __init__(self, on_fault: Callable[[str], None], supported: Mapping[str, VersionRange] | None = None) -> None:
        self.image: MetadataImage = EMPTY_IMAGE
        self._publishers: list[Publisher] = []
        self._on_fault = on_fault
        self._supported = supported
        self._delta: MetadataDelta | None = None
        self._transaction: list[Record] | None = None
        self._foreseen: deque[tuple[MetadataDelta, MetadataImage]] = deque()
        self._failed = False

    @property
    def in_transaction(self) -> bool:
        """Whether a metadata transaction has begun and not ended; a controller that takes over then aborts it."""
        return self._transaction is not None

    @property
    def has_failed(self) -> bool:
        """Whether metadata could not be replayed: then `image` is not the cluster's, and nobody may decide by it."""
        return self._failed

    def publish_to(self, publisher: Publisher) -> None:
        """Call `publisher` with every delta from now on, in the order of these calls; first with all there is."""
        self._publishers.append(publisher)
        if self.image is not EMPTY_IMAGE:
            publisher(difference(EMPTY_IMAGE, self.image), self.image)

    def foresee(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """The controller of this node has replayed a batch that it appended, and this is the image then.

        When that is committed, on top of the same image, it need not be read again."""
        self._foreseen.append((delta, image))

    def _tell_foreseen(self, batches: Sequence[CommittedBatch]) -> Sequence[CommittedBatch]:
        """Publish the batches that come as they were foreseen; the others are still to be read."""
        foreseen, taken = self._foreseen, 0
        while foreseen and taken < len(batches) and self._transaction is None:
            (delta, image), batch = foreseen[0], batches[taken]
            is_next = delta.image is self.image and batch.base_offset == self.image.offset + 1
            if not is_next or (batch.last_offset, batch.epoch) != (image.offset, image.epoch):
                break
            foreseen.popleft()
            self._tell(delta, image)
            taken += 1
        while foreseen and foreseen[0][1].offset <= batches[-1].last_offset:
            foreseen.popleft()
        return batches[taken:]

    def on_commit(self, batches: Sequence[CommittedBatch]) -> None:
        """Replay, and publish where no metadata transaction is open."""
        if self._failed or not batches:
            return
        if self._foreseen:
            batches = self._tell_foreseen(batches)
            if not batches:
                return
        delta = self._delta or MetadataDelta(self.image)
        try:
            for batch in batches:
                delta.replay_all(self._effective(map(decode_metadata_record, batch.records)))
        except UnsupportedFeature as error:
            self._fail(str(error))
            return
        except Exception as error:  # noqa: BLE001  whatever it is, this node's metadata would be wrong from here on
            self._fail(f"metadata batch at offset {batch.base_offset} cannot be replayed: {error}")
            return
        if self._transaction is None:
            self._delta = None
            last = batches[-1]
            self._tell(delta, delta.apply(last.last_offset, last.epoch))
        else:
            self._delta = delta

    def on_load_snapshot(self, snapshot: Snapshot) -> None:
        """Replace everything; publishers get the difference."""
        self._delta, self._transaction = None, None
        self._foreseen.clear()
        delta = MetadataDelta(EMPTY_IMAGE)
        try:
            for records in snapshot.batches():
                delta.replay_all(self._effective(map(decode_metadata_record, records)))
            assert self._transaction is None, "a metadata transaction that does not end"
        except UnsupportedFeature as error:
            self._fail(str(error))
            return
        except Exception as error:  # noqa: BLE001  as above
            self._fail(f"metadata snapshot {snapshot.id} cannot be replayed: {error}")
            return
        image = delta.apply(snapshot.id.offset - 1, snapshot.id.epoch)
        self._tell(difference(self.image, image), image)

    def on_leader_change(self, leader: LeaderAndEpoch) -> None:
        """Nothing: metadata is the same whoever leads."""

    def _effective(self, records: Iterable[Record]) -> Iterator[Record]:
        """What is to be replayed now: records of a metadata transaction when that ends."""
        for record in records:
            if self._transaction is None and type(record) not in _LOOKED_AT:
                yield record
            elif isinstance(record, BeginTransactionRecord):
                assert self._transaction is None, "a metadata transaction within another"
                self._transaction = []
            elif isinstance(record, EndTransactionRecord):
                assert self._transaction is not None, "the end of a metadata transaction that did not begin"
                held, self._transaction = self._transaction, None
                yield from self._effective(held)
            elif isinstance(record, AbortTransactionRecord):
                assert self._transaction is not None, "the abort of a metadata transaction that did not begin"
                self._transaction = None
            elif self._transaction is not None:
                self._transaction.append(record)
            else:
                assert isinstance(record, FeatureLevelRecord)
                if self._supported is not None:
                    refuse_unsupported(record, self._supported)
                yield record

    def _tell(self, delta: MetadataDelta, image: MetadataImage) -> None:
        self.image = image
        for publisher in self._publishers:
            publisher(delta, image)

    def _fail(self, what: str) -> None:
        self._failed = True
        _log.critical("%s", what)
        self._on_fault(what)
