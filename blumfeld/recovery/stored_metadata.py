"""Reading of a stopped node's metadata, and replacement of its metadata log with a snapshot.

The snapshot's offset and epoch are far higher than those of the old log, so every other replica detects that the log
was replaced. The high offset also keeps broker epochs increasing, because a broker epoch is a metadata log offset.

Invariant: the snapshot replaces the log in one rename, so an interrupted repair leaves the old or the new metadata.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.controller.activation import feature_records
from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.metadata.delta import MetadataDelta, UnknownMetadataRecordError
from blumfeld.cluster.metadata.features import METADATA_VERSION, UnsupportedFeature, check_supported, default_levels
from blumfeld.cluster.metadata.releases import FIRST_LEVEL_BY_RELEASE
from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.cluster.raft import quorum_state
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.history import rebuild_epoch
from blumfeld.cluster.raft.io import backups, checkpoint, marker_files
from blumfeld.cluster.raft.io.salvage import Salvaged, salvage
from blumfeld.cluster.raft.io.storage import RaftStorage
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env.disk import make_durable_directories
from blumfeld.node.errors import StartError
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages import metadata_log
from blumfeld.protocol.records import read_records
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, PARTITION_METADATA

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from blumfeld.cluster.metadata.cluster import VersionRange
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.protocol.schema import Record
    from blumfeld.recovery.nodes import StoppedNode

OFFSET_MARGIN = 1_000_000
"""The amount by which a repair advances the metadata log's offset when it writes the new snapshot.

It must exceed the number of records that only the lost voters had.
"""


class StoredMetadata(NamedTuple):
    """The metadata that could be salvaged from one metadata directory or backup."""

    directory: str
    found: Salvaged

    @property
    def rank(self) -> tuple[int, int, bool]:
        """The sort key for choosing the best copy of the metadata.

        The newest copy is best. Among equally new copies, an undamaged one is preferred.
        """
        return (*marker_files.in_log_order(self.found.end), not self.found.losses)


def read_metadata(node: StoppedNode) -> StoredMetadata:
    """Read a node's metadata log and snapshots.

    A node that finds its metadata log damaged backs up that log and fetches the metadata from the quorum again. If the
    node stopped before it had caught up, a backup may be newer than the current log. In that case, those backups are
    read too, and the newest copy is returned.
    """
    disk, directory = node.env.disk, node.metadata_directory
    copies = [StoredMetadata(directory, salvage(disk, directory))]
    floor = marker_files.read(disk, directory, marker_files.VOTE_FLOOR)
    if floor is not None and marker_files.in_log_order(copies[0].found.end) < marker_files.in_log_order(floor):
        damaged = (path for path in backups.list_backups(disk, directory) if path.endswith(backups.DAMAGED))
        copies += (StoredMetadata(path, salvage(disk, path)) for path in damaged)
    return max(copies, key=lambda copy: copy.rank)


def replay(
    stored: StoredMetadata, first: Iterable[Record] = (), supported: Mapping[str, VersionRange] = SUPPORTED_FEATURES
) -> MetadataImage:
    """Build a metadata image from the records that were salvaged from a metadata log.

    The records in `first` are applied before those of the log. A record is skipped if it cannot be applied, for example
    because an earlier record was unreadable. Raises StartError if the records were written in a newer format, or set a
    feature level that is not in `supported`.
    """
    delta = MetadataDelta()
    try:
        for record in chain(first, committed_records(stored)):
            if isinstance(record, metadata_log.FeatureLevelRecord):
                check_supported(record, supported)
            try:
                delta.replay(record)
            except UnknownMetadataRecordError:
                raise
            except (AssertionError, KeyError):
                if not stored.found.losses:
                    stored.found.losses.append(f"{stored.directory}: some metadata records contradict each other")
    except UnsupportedFeature as error:
        raise StartError(f"cannot read the metadata in {stored.directory}: {error}") from error
    except (ProtocolError, UnknownMetadataRecordError) as error:
        raise StartError(
            f"cannot read the metadata in {stored.directory}: {error}. Use the Blumfeld release that wrote this "
            "metadata"
        ) from error
    image = delta.apply(stored.found.end.offset - 1, stored.found.end.epoch)
    if METADATA_VERSION not in image.features.levels:
        levels = default_levels(FIRST_LEVEL_BY_RELEASE["4.3"])  # a higher guess could not be downgraded afterwards
        image = MetadataDelta(image).replay_all(feature_records(levels)).apply(image.offset, image.epoch)
    return image


def _records(found: Salvaged) -> Iterator[Record]:
    for batch in found.batches:
        if not batch.is_control:
            yield from (metadata_log.decode_metadata_record(record.value or b"") for record in read_records(batch))


def committed_records(stored: StoredMetadata) -> Iterator[Record]:
    """Yield the records, omitting those of aborted or unfinished metadata transactions. Raises ProtocolError."""
    held: list[Record] | None = None
    for record in _records(stored.found):
        if isinstance(record, metadata_log.BeginTransactionRecord):
            held = []
        elif isinstance(record, metadata_log.EndTransactionRecord | metadata_log.AbortTransactionRecord):
            yield from (held or ()) if isinstance(record, metadata_log.EndTransactionRecord) else ()
            held = None
        elif held is None:
            yield record
        else:
            held.append(record)


def next_position(copies: Sequence[StoredMetadata]) -> OffsetAndEpoch:
    """Return the offset and epoch for a new metadata snapshot.

    Both values are higher than those at the end of each metadata log in `copies`.
    """
    ends = [copy.found.end for copy in copies]
    return OffsetAndEpoch(
        max(end.offset for end in ends) + OFFSET_MARGIN, rebuild_epoch(max(end.epoch for end in ends))
    )


def back_up(node: StoppedNode, reason: str, also: Sequence[str] = ()) -> str:
    """Back up a node's metadata directory and its `meta.properties`, and return the path of the backup."""
    make_durable_directories(node.env.disk, node.metadata_directory)
    return backups.back_up(node.env, node.metadata_directory, reason, [f"{node.log_dirs[0]}/{META_PROPERTIES}", *also])


def write_metadata(node: StoppedNode, position: OffsetAndEpoch, image: MetadataImage, voters: VoterSet) -> None:
    """Replace a node's metadata log with a snapshot of `image`. Without `voters`, the quorum is static."""
    disk, directory, now_ms = node.env.disk, node.metadata_directory, node.env.clock.time_ms()
    version = image.features.metadata_version
    records = (encode_record(record, version) for record in image.to_records())
    contents = checkpoint.SnapshotContents(voters, 1 if len(voters) else 0, now_ms, records)
    name = checkpoint.file_name(position) + checkpoint.FETCHED
    checkpoint.write(disk, directory, position, contents, now_ms=now_ms, name=name)
    for other in disk.list(directory):
        is_outdated = other in (
            quorum_state.FILE_NAME,
            marker_files.VOTE_FLOOR,
            marker_files.SUPERSEDED,
            PARTITION_METADATA,
        )
        if is_outdated or (checkpoint.SUFFIX in other and other != name):
            disk.remove(f"{directory}/{other}")
    disk.sync_directory(directory)
    storage = RaftStorage(node.env, directory, RaftOptions())
    try:
        storage.open(NO_VOTERS)  # installs the snapshot, as after a download
        storage.close()
    finally:
        storage.abandon()
