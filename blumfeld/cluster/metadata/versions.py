"""Selects the version in which a metadata record is written, based on metadata.version.

As in Apache Kafka's `MetadataVersion`, a record uses the version that every node at that metadata.version can read.
"""

from __future__ import annotations

from blumfeld.protocol.messages.metadata_log import (
    BrokerRegistrationChangeRecord,
    PartitionChangeRecord,
    PartitionRecord,
    RegisterBrokerRecord,
    encode_metadata_record,
)
from blumfeld.protocol.schema import Record

_VERSIONS: dict[type[Record], tuple[tuple[int, int], ...]] = {
    RegisterBrokerRecord: ((30, 4), (17, 3), (8, 2), (7, 1)),
    PartitionRecord: ((23, 2), (17, 1)),
    PartitionChangeRecord: ((23, 2), (17, 1)),
}
"""The (minimum metadata.version, record version) pairs of each record type, highest first. Other types use version 0.
"""


def record_version(record: Record, metadata_version: int) -> int:
    """Return the version in which to write `record` at `metadata_version`."""
    if isinstance(record, BrokerRegistrationChangeRecord):
        if record.cordoned_log_dirs is not None:
            return 3
        # the lowest version that has the changed fields
        return 2 if record.log_dirs else 1 if record.in_controlled_shutdown else 0
    for lowest, version in _VERSIONS.get(type(record), ()):
        if metadata_version >= lowest:
            return version
    return 0


def encode_record(record: Record, metadata_version: int) -> bytes:
    """Encode a record as a metadata log value, in the version that `metadata_version` requires."""
    return encode_metadata_record(record, record_version(record, metadata_version))
