"""The record types of the `__cluster_metadata` log and their encoding (KIP-631).

A record value consists of three varints (frame version 1, record type and record version) followed by the body.
`cluster/metadata` applies the records to the metadata image.

Invariant: an unknown record type raises ProtocolError, because a node that skipped it would have diverging metadata.
"""

from __future__ import annotations

from functools import cache

from blumfeld.protocol import schema
from blumfeld.protocol.declare import Record, Struct, field
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.primitives import (
    Array,
    Bool,
    Buffer,
    Bytes,
    Float64,
    Int8,
    Int16,
    Int32,
    Int64,
    String,
    UInt16,
    Uuid,
    decode_unsigned_varint,
    encode_unsigned_varint,
)


class RegisterBrokerRecord(Record, key=0, versions="0-4", flexible="0+"):
    """A record that registers a broker with a new epoch. The broker is fenced until it has caught up (KIP-631).

    Version 1 adds the controlled shutdown flag (KIP-841). Version 2 adds the ZooKeeper migration flag (KIP-866).
    Version 3 adds directory ids (KIP-858). Version 4 adds cordoned log directories (KIP-1066).
    """

    broker_id: Int32
    is_migrating_zk_broker: Bool = field(versions="2+", default=False)
    incarnation_id: Uuid
    broker_epoch: Int64
    end_points: Array[Endpoint]
    features: Array[Feature]
    rack: String | None
    fenced: Bool = True
    in_controlled_shutdown: Bool = field(versions="1+", default=False)
    log_dirs: Array[Uuid] = field(versions="3+", tag=0, default=[])
    cordoned_log_dirs: Array[Uuid] | None = field(versions="4+", tag=1, default=None)

    class Endpoint(Struct):
        name: String
        host: String
        port: UInt16
        security_protocol: Int16

    class Feature(Struct):
        name: String
        min_supported_version: Int16
        max_supported_version: Int16


class UnregisterBrokerRecord(Record, key=1, versions="0", flexible="0+"):
    """A record that removes a broker's registration (KIP-631)."""

    broker_id: Int32
    broker_epoch: Int64


class BrokerRegistrationChangeRecord(Record, key=17, versions="0-3", flexible="0+"):
    """A record that changes a broker's registration.

    For `fenced` and `in_controlled_shutdown`, -1 means false, 0 means unchanged and 1 means true. An empty `log_dirs`
    list and a null `cordoned_log_dirs` also mean unchanged.

    Version 1 adds the controlled shutdown flag (KIP-841). Version 2 adds directory ids (KIP-858). Version 3 adds
    cordoned log directories (KIP-1066).
    """

    broker_id: Int32
    broker_epoch: Int64
    fenced: Int8 = field(tag=0, default=0)
    in_controlled_shutdown: Int8 = field(versions="1+", tag=1, default=0)
    log_dirs: Array[Uuid] = field(versions="2+", tag=2, default=[])
    cordoned_log_dirs: Array[Uuid] | None = field(versions="3+", tag=3, default=None)


class FenceBrokerRecord(Record, key=7, versions="0", flexible="0+"):
    """A record that fences a broker. BrokerRegistrationChangeRecord has replaced it."""

    id: Int32
    epoch: Int64


class UnfenceBrokerRecord(Record, key=8, versions="0", flexible="0+"):
    """A record that unfences a broker. BrokerRegistrationChangeRecord has replaced it."""

    id: Int32
    epoch: Int64


class RegisterControllerRecord(Record, key=27, versions="0", flexible="0+"):
    """A record that registers a controller (KIP-919)."""

    controller_id: Int32
    incarnation_id: Uuid
    zk_migration_ready: Bool
    end_points: Array[Endpoint]
    features: Array[Feature]

    class Endpoint(Struct):
        name: String
        host: String
        port: UInt16
        security_protocol: Int16

    class Feature(Struct):
        name: String
        min_supported_version: Int16
        max_supported_version: Int16


class UnregisterControllerRecord(Record, key=29, versions="0", flexible="0+"):
    """A record that removes a controller's registration."""

    controller_id: Int32


class TopicRecord(Record, key=2, versions="0", flexible="0+"):
    """A record that creates a topic. Its PartitionRecords follow it (KIP-631)."""

    name: String
    topic_id: Uuid


class PartitionRecord(Record, key=3, versions="0-2", flexible="0+"):
    """A record that creates a partition with its complete state (KIP-631).

    Version 1 adds the log directory of each replica (KIP-858). Version 2 adds eligible leader replicas (KIP-966).
    """

    partition_id: Int32 = -1
    topic_id: Uuid
    replicas: Array[Int32]
    isr: Array[Int32]
    removing_replicas: Array[Int32]
    adding_replicas: Array[Int32]
    leader: Int32 = -1
    leader_recovery_state: Int8 = field(tag=0, default=0)  # 1: recovering after an unclean election
    leader_epoch: Int32 = -1
    partition_epoch: Int32 = -1
    directories: Array[Uuid] = field(versions="1+", default=[])
    eligible_leader_replicas: Array[Int32] | None = field(versions="2+", tag=1, default=None)
    last_known_elr: Array[Int32] | None = field(versions="2+", tag=2, default=None)


class PartitionChangeRecord(Record, key=5, versions="0-2", flexible="0+"):
    """A record that changes a partition. Omitted fields are unchanged (KIP-631).

    Every change increases the partition epoch, and setting a leader also increases the leader epoch.

    Version 1 adds the log directory of each replica (KIP-858). Version 2 adds eligible leader replicas (KIP-966).
    """

    partition_id: Int32 = -1
    topic_id: Uuid
    isr: Array[Int32] | None = field(tag=0, default=None)
    leader: Int32 = field(tag=1, default=-2)  # -1: no leader, -2: unchanged
    replicas: Array[Int32] | None = field(tag=2, default=None)
    removing_replicas: Array[Int32] | None = field(tag=3, default=None)
    adding_replicas: Array[Int32] | None = field(tag=4, default=None)
    leader_recovery_state: Int8 = field(tag=5, default=-1)  # -1: unchanged
    directories: Array[Uuid] | None = field(versions="1+", tag=8, default=None)
    eligible_leader_replicas: Array[Int32] | None = field(versions="2+", tag=6, default=None)
    last_known_elr: Array[Int32] | None = field(versions="2+", tag=7, default=None)


class ClearElrRecord(Record, key=28, versions="0", flexible="0+"):
    """A record that clears the eligible leader replicas of a topic (KIP-966).

    An empty topic name selects all topics.
    """

    topic_name: String


class RemoveTopicRecord(Record, key=9, versions="0", flexible="0+"):
    """A record that deletes a topic and all of its partitions (KIP-631)."""

    topic_id: Uuid


class ConfigRecord(Record, key=4, versions="0", flexible="0+"):
    """A record that sets one config of a resource, or removes it if the value is null.

    The resource type is 2 (topic), 4 (broker), 16 (client metrics) or 32 (group).
    """

    resource_type: Int8
    resource_name: String
    name: String
    value: String | None


class FeatureLevelRecord(Record, key=12, versions="0", flexible="0+"):
    """A record that finalizes a feature level; level 0 removes the feature (KIP-584).

    Every metadata log starts with a record of this type, so the record's format must stay at version 0.
    """

    name: String
    feature_level: Int16


class ProducerIdsRecord(Record, key=15, versions="0", flexible="0+"):
    """A record that marks all producer ids below `next_producer_id` as allocated (KIP-730)."""

    broker_id: Int32
    broker_epoch: Int64 = -1
    next_producer_id: Int64


class NoOpRecord(Record, key=20, versions="0", flexible="0+"):
    """A record without effect that advances the log, so that replicas can measure their metadata lag (KIP-835)."""


class ZkMigrationStateRecord(Record, key=21, versions="0", flexible="0+"):
    """A record of the ZooKeeper migration state: 0 none, 1 migration, 2 pre-migration, 3 post-migration (KIP-866).

    Kafka 4 reads this record but never writes it.
    """

    zk_migration_state: Int8


class BeginTransactionRecord(Record, key=23, versions="0", flexible="0+"):
    """A record that begins a metadata transaction, whose records are not visible until it ends (KIP-868)."""

    name: String | None = field(tag=0, default=None)


class EndTransactionRecord(Record, key=24, versions="0", flexible="0+"):
    """A record that commits a metadata transaction (KIP-868)."""


class AbortTransactionRecord(Record, key=25, versions="0", flexible="0+"):
    """A record that aborts a metadata transaction (KIP-868)."""

    reason: String | None = field(tag=0, default=None)


class ClientQuotaRecord(Record, key=14, versions="0", flexible="0+"):
    """A record that sets or removes a client quota (KIP-546). A null entity name means the default entity."""

    entity: Array[Entity]
    key: String
    value: Float64
    remove: Bool

    class Entity(Struct):
        entity_type: String
        entity_name: String | None


class UserScramCredentialRecord(Record, key=11, versions="0", flexible="0+"):
    """A record that sets a user's SCRAM credential (KIP-554)."""

    name: String
    mechanism: Int8
    salt: Bytes
    stored_key: Bytes
    server_key: Bytes
    iterations: Int32


class RemoveUserScramCredentialRecord(Record, key=22, versions="0", flexible="0+"):
    """A record that removes a user's SCRAM credential (KIP-554)."""

    name: String
    mechanism: Int8


class AccessControlEntryRecord(Record, key=18, versions="0", flexible="0+"):
    """A record that adds an ACL (KIP-801)."""

    id: Uuid
    resource_type: Int8
    resource_name: String
    pattern_type: Int8
    principal: String
    host: String
    operation: Int8
    permission_type: Int8


class RemoveAccessControlEntryRecord(Record, key=19, versions="0", flexible="0+"):
    """A record that removes an ACL (KIP-801)."""

    id: Uuid


class DelegationTokenRecord(Record, key=10, versions="0", flexible="0+"):
    """A record that creates or updates a delegation token (KIP-48)."""

    owner: String
    requester: String
    renewers: Array[String]
    issue_timestamp: Int64
    max_timestamp: Int64
    expiration_timestamp: Int64
    token_id: String


class RemoveDelegationTokenRecord(Record, key=26, versions="0", flexible="0+"):
    """A record that removes a delegation token (KIP-48)."""

    token_id: String


FRAME_VERSION = 1
_FRAME_SIZE = 3
"""The usual size of the three varints (frame version, type and version) that start a metadata record.

Each normally takes one byte, but longer encodings are also accepted.
"""

METADATA_RECORDS: dict[int, type[schema.Record]] = {
    record.KEY: record
    for record in list(globals().values())
    if isinstance(record, type) and issubclass(record, schema.Record) and record.KEY is not None
}
"""All metadata record classes, by type number."""


def encode_metadata_record(record: schema.Record, version: int) -> bytes:
    """Encode a metadata record as a log value: the frame version, record type and record version, then the body."""
    assert record.KEY is not None
    return _frame(record.KEY, version) + record.encode(version)


@cache
def _frame(key: int, version: int) -> bytes:
    return b"".join(map(encode_unsigned_varint, (FRAME_VERSION, key, version)))


_DECODERS: dict[bytes, schema.Decoder] = {}
"""A cache of metadata record decoders, keyed by the bytes that hold the record's type and version."""


def decode_metadata_record(value: Buffer) -> schema.Record:
    """Decode a metadata log value. Raises ProtocolError for an unknown frame or type, or for a truncated body."""
    frame = bytes(value[:_FRAME_SIZE])
    decoder = _DECODERS.get(frame)
    if decoder is None:
        declaration, version, position = _read_frame(value)
        if position != _FRAME_SIZE:
            return declaration.decode(value, version, position)
        decoder = _DECODERS[frame] = declaration.decoder(version)
    record: schema.Record = decoder(value, _FRAME_SIZE)
    return record


def decode_versioned_metadata_record(value: Buffer) -> tuple[schema.Record, int]:
    """Decode a metadata log value, and return the record with the version in which it was written."""
    declaration, version, position = _read_frame(value)
    return declaration.decode(value, version, position), version


def _read_frame(value: Buffer) -> tuple[type[schema.Record], int, int]:
    """Parse the frame version, record type and record version at the start of a metadata record.

    Return the record class, the record version and the position of the body.
    """
    frame_version, position = decode_unsigned_varint(value, 0)
    if frame_version != FRAME_VERSION:
        raise ProtocolError(
            f"a metadata record has frame version {frame_version}, but only {FRAME_VERSION} is supported"
        )
    key, position = decode_unsigned_varint(value, position)
    version, position = decode_unsigned_varint(value, position)
    declaration = METADATA_RECORDS.get(key)
    if declaration is None:
        raise ProtocolError(
            f"unknown metadata record type {key} (version {version}); a newer release probably wrote the record"
        )
    return declaration, version, position
