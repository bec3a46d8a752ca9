"""Parsing of the files in a log directory into plain values for `blumfeld dump-log`.

The file name determines the format. Each item is a dict with a `kind` key. This module only detects files that cannot
be parsed (`UnreadableFileError`); consistency checks are in `log_verification`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from blumfeld.env import paths
from blumfeld.env.disk import RealDisk
from blumfeld.protocol.batch import HEADER_SIZE, MAGIC, PREFIX_SIZE, CorruptBatch, RecordBatch
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.internal_topics import METADATA_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.protocol.records import ControlType, Record, control_type_of, read_records
from blumfeld.storage import formats
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.log import extent, leader_epoch_cache
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint
from blumfeld.storage.producer_state import snapshots
from blumfeld.storage.producer_state.snapshots import CorruptSnapshot
from blumfeld.storage.segment.scan import BadBatch, scan

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Buffer

Item = dict[str, Any]

_TEMPORARY_SUFFIXES = (".deleted", ".cleaned", ".swap", ".part")
_OFFSET_ENTRY_BYTES, _TIME_ENTRY_BYTES, _TRANSACTION_ENTRY_BYTES = 8, 12, 34
_CHECKPOINTS = {
    checkpoint.RECOVERY_POINTS,
    checkpoint.LOG_START_OFFSETS,
    checkpoint.HIGH_WATERMARKS,
    checkpoint.CLEANER_OFFSETS,
}
_QUORUM_STATE = "quorum-state"


_SMALL_FILES = {
    ".txnindex",
    ".snapshot",
    leader_epoch_cache.FILE_NAME,
    extent.FILE_NAME,
    *_CHECKPOINTS,
    checkpoint.PARTITION_METADATA,
    checkpoint.CLEAN_SHUTDOWN,
    checkpoint.META_PROPERTIES,
    _QUORUM_STATE,
}
_HEAD_BYTES = 512
_SEGMENT_HINT = "\nLog segments are files such as 00000000000000000000.log, in one directory per partition."
_COMPRESSION_MAGIC = {
    b"\x1f\x8b": "gzip",
    b"PK\x03\x04": "zip",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"BZh": "bzip2",
    b"\xfd7zXZ": "xz",
}


class UnreadableFileError(Exception):
    """An error raised when `dump-log` cannot parse a file because it is corrupt or of an unknown type."""


class NotALogFileError(UnreadableFileError):
    """An error raised when a file is not recognized as a Kafka log file by its name or its content."""


def suffix_of(path: str) -> str:
    """Return the part of a file's name that identifies its type.

    For a file that is named after an offset, this is the suffix, such as `.log`. For any other file, it is the whole
    name. Temporary suffixes such as `.deleted` are ignored.
    """
    name = paths.name(path)
    for temporary_suffix in _TEMPORARY_SUFFIXES:
        name = name.removesuffix(temporary_suffix)
    head, dot, tail = name.rpartition(".")
    return dot + tail if head[:20].isdigit() else name


def base_offset_of(path: str) -> int:
    """Return the base offset in a segment file's name, or 0 if the name has none."""
    digits = paths.name(path)[:20]
    return int(digits) if digits.isdigit() else 0


def topic_of(path: str) -> str:
    """Return the topic name of the partition directory that contains `path`."""
    return paths.name(paths.parent(path)).rpartition("-")[0]


def read(path: str, *, records: bool = False) -> Iterator[Item]:
    """Parse a file from a log directory and yield its batches, index entries or other items as dicts.

    If `records` is true, also yield the records of each batch. Corruption within a segment is yielded as an item of
    kind `damage`. Raises `UnreadableFileError` and OSError.
    """
    suffix = suffix_of(path)
    try:
        if suffix in (".log", ".checkpoint"):
            if other := _describe_non_log(_head(path)):
                raise UnreadableFileError(f"{path} {other}")
            yield from _batches(path, records)
        elif suffix == ".index":
            yield from _offset_entries(path)
        elif suffix == ".timeindex":
            yield from _time_entries(path)
        elif suffix in _SMALL_FILES:
            yield from _small_file(path, suffix, RealDisk().read_file(path))
        else:
            head = _head(path)
            if not _begins_with_batch(head):
                raise NotALogFileError(
                    f"{path} "
                    + (_describe_non_log(head) or "is not a log segment: it does not start with a record batch")
                    + _SEGMENT_HINT
                )
            yield from _batches(path, records)
    except (MalformedCheckpoint, CorruptSnapshot, UnicodeDecodeError) as error:
        raise UnreadableFileError(f"{path}: {error}") from error


def _head(path: str) -> bytes:
    file = RealDisk().open(path, read_only=True)
    try:
        return bytes(file.read_at(0, min(_HEAD_BYTES, file.size)))
    finally:
        file.close()


def _begins_with_batch(head: bytes) -> bool:
    if len(head) < HEADER_SIZE:
        return False
    header = formats.BatchHeader.parse(head)
    return bool(header.base_offset >= 0 and header.length >= HEADER_SIZE - PREFIX_SIZE and header.magic == MAGIC)


def _describe_non_log(head: bytes) -> str | None:
    """Return an error description if the file starts like compressed data or text, or else None."""
    for magic_bytes, compression in _COMPRESSION_MAGIC.items():
        if head.startswith(magic_bytes):
            return f"is compressed with {compression}: decompress it first"
    text = head.decode("utf-8", "ignore")
    if text and len(text.encode()) > len(head) - 4 and all(c.isprintable() or c.isspace() for c in text):
        return f"is a text file, not a log segment: it starts with {text.strip()[:40]!r}"
    return None


def _small_file(path: str, suffix: str, data: bytes) -> Iterator[Item]:
    if suffix == ".txnindex":
        yield from _aborted(path, data)
    elif suffix == ".snapshot":
        snapshots.validate(data)
        for entry in formats.ProducerSnapshot.parse(data).producers:
            yield {"kind": "producer", **{field.name: entry[field.name] for field in formats.SnapshotEntry.subcons}}
    elif suffix == leader_epoch_cache.FILE_NAME:
        for epoch, start in leader_epoch_cache.decode(data):
            yield {"kind": "epoch", "epoch": epoch, "start_offset": start}
    elif suffix in _CHECKPOINTS:
        for (topic, partition), offset in sorted(checkpoint.decode_offsets(data).items()):
            yield {"kind": "offset", "topic": topic, "partition": partition, "offset": offset}
    elif suffix == checkpoint.PARTITION_METADATA:
        topic_id = checkpoint.decode_partition_metadata(data)
        yield {"kind": "topic id", "topic_id": None if topic_id is None else uuid_to_text(topic_id)}
    elif suffix == checkpoint.CLEAN_SHUTDOWN:
        if data.strip():  # empty before Kafka 4
            _require_json(path, data)
        yield {"kind": "clean shutdown", "broker_epoch": checkpoint.decode_clean_shutdown(data)}
    else:
        if suffix == _QUORUM_STATE:
            _require_json(path, data)
        yield {"kind": "text", "text": data.decode("utf-8", "backslashreplace").rstrip()}


def _require_json(path: str, data: bytes) -> None:
    try:
        json.loads(data)
    except ValueError as error:
        raise UnreadableFileError(f"{path} is not valid JSON: {error}") from error


# Batches and records.
def _batches(path: str, with_records: bool) -> Iterator[Item]:
    file = RealDisk().open(path, read_only=True)
    topic = topic_of(path)
    try:
        for position, _, data in scan(file, 0, file.size):
            batch = RecordBatch(data)
            yield _batch(batch, position)
            if with_records:
                try:
                    for record in read_records(batch):
                        yield _record(record, batch, topic)
                except CorruptBatch as error:
                    yield {"kind": "damage", "position": position, "reason": str(error)}
    except BadBatch as error:
        yield {"kind": "damage", "position": error.position, "reason": error.reason}
    finally:
        file.close()


def _batch(batch: RecordBatch, position: int) -> Item:
    header = formats.BatchHeader.parse(batch.view[:HEADER_SIZE])
    attributes = header.attributes
    codec = Codec(attributes.codec).name.lower() if attributes.codec in set(Codec) else str(attributes.codec)
    return {
        "kind": "batch",
        "base_offset": header.base_offset,
        "last_offset": header.last_offset,
        "records": header.record_count,
        "position": position,
        "size": batch.length,
        "leader_epoch": header.partition_leader_epoch,
        "base_timestamp": header.base_timestamp,
        "max_timestamp": header.max_timestamp,
        "timestamp_type": "LogAppendTime" if attributes.is_log_append_time else "CreateTime",
        "codec": codec,
        "producer_id": header.producer_id,
        "producer_epoch": header.producer_epoch,
        "base_sequence": header.base_sequence,
        "transactional": attributes.is_transactional,
        "control": attributes.is_control,
        "delete_horizon": header.base_timestamp if attributes.has_delete_horizon else None,
        "crc": header.crc,
        "valid": batch.is_valid_crc(),
    }


def _record(record: Record, batch: RecordBatch, topic: str) -> Item:
    item: Item = {
        "kind": "record",
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": record.key,
        "value": record.value,
        "headers": [(header.key, header.value) for header in record.headers],
    }
    try:
        if batch.is_control:
            item["means"] = _describe_control_record(record)
        elif topic == METADATA_TOPIC:
            item["value"], item["means"] = _describe_metadata_record(record)
        elif topic in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
            item["means"] = _describe_coordinator_record(record, topic)
    except ProtocolError as error:
        item["means"] = f"cannot be decoded: {error}"
    return item


def _describe_control_record(record: Record) -> str:
    from blumfeld.protocol.messages import control_records

    kind = control_type_of(record)
    declarations: dict[ControlType, Any] = {
        ControlType.ABORT: control_records.EndTxnMarker,
        ControlType.COMMIT: control_records.EndTxnMarker,
        ControlType.LEADER_CHANGE: control_records.LeaderChangeMessage,
        ControlType.SNAPSHOT_HEADER: control_records.SnapshotHeaderRecord,
        ControlType.SNAPSHOT_FOOTER: control_records.SnapshotFooterRecord,
        ControlType.KRAFT_VERSION: control_records.KRaftVersionRecord,
        ControlType.KRAFT_VOTERS: control_records.VotersRecord,
    }
    if kind is None or record.value is None:
        return "a control record of an unknown kind"
    declaration = declarations[kind]
    version = int.from_bytes(record.value[:2], "big")
    body = record.value[2:] if declaration is control_records.EndTxnMarker else record.value
    return f"{kind.name} {declaration.decode(body, version if body is not record.value else 0)!r}"


def _describe_metadata_record(record: Record) -> tuple[Buffer | None, str]:
    """Return a metadata record's encoded value and a description of it, with secrets redacted from both.

    The secrets are passwords and cryptographic keys.
    """
    from blumfeld.protocol.messages.metadata_log import decode_versioned_metadata_record, encode_metadata_record

    if record.value is None:
        return None, "a metadata record without a value"
    decoded, version = decode_versioned_metadata_record(record.value)
    value = encode_metadata_record(decoded, version) if _redact_secrets(decoded) else record.value
    return value, f"v{version} {decoded!r}"


def _redact_secrets(record: Any) -> bool:
    """Redact the secrets in a metadata record in place, and return whether it had any."""
    from blumfeld.cluster.metadata.configs import ConfigResourceType
    from blumfeld.config.options import find_option
    from blumfeld.config.values import HIDDEN
    from blumfeld.protocol.messages.metadata_log import ConfigRecord, UserScramCredentialRecord

    if isinstance(record, UserScramCredentialRecord):
        record.salt = record.stored_key = record.server_key = HIDDEN.encode()
        return True
    if not isinstance(record, ConfigRecord) or record.resource_type != ConfigResourceType.BROKER or not record.value:
        return False
    option = find_option(record.name)
    if option is None or option.sensitive:
        record.value = HIDDEN
        return True
    return False


def _describe_coordinator_record(record: Record, topic: str) -> str:
    if topic == OFFSETS_TOPIC:
        from blumfeld.protocol.messages.offsets_log import RECORD_TYPES
    else:
        from blumfeld.protocol.messages.transactions_log import RECORD_TYPES
    key = None if record.key is None else RECORD_TYPES.decode_key(record.key)
    if key is None:
        return "a record of an unknown type"
    return f"{key!r} → {'tombstone' if record.value is None else repr(RECORD_TYPES.decode_value(key, record.value))}"


# Indexes.
def _entries(path: str, size: int) -> bytes:
    data = RealDisk().read_file(path)
    if data.endswith(bytes(size)):  # preallocated
        data = data.rstrip(b"\0")
        data += bytes(-len(data) % size)
    if len(data) % size:
        raise UnreadableFileError(f"{path} has {len(data)} bytes, which is not a multiple of the entry size {size}")
    return data


def _offset_entries(path: str) -> Iterator[Item]:
    base = base_offset_of(path)
    for entry in formats.OffsetIndex.parse(_entries(path, _OFFSET_ENTRY_BYTES)):
        yield {"kind": "index entry", "offset": base + entry.relative_offset, "position": entry.position}


def _time_entries(path: str) -> Iterator[Item]:
    base = base_offset_of(path)
    for entry in formats.TimeIndex.parse(_entries(path, _TIME_ENTRY_BYTES)):
        yield {"kind": "time entry", "timestamp": entry.timestamp, "offset": base + entry.relative_offset}


def _aborted(path: str, data: bytes) -> Iterator[Item]:
    if len(data) % _TRANSACTION_ENTRY_BYTES:
        raise UnreadableFileError(
            f"{path} has {len(data)} bytes, which is not a multiple of the entry size {_TRANSACTION_ENTRY_BYTES}"
        )
    for entry in formats.TransactionIndex.parse(data):
        if entry.version:
            raise UnreadableFileError(f"{path} has an entry of version {entry.version}; expected version 0")
        yield {
            "kind": "aborted",
            "producer_id": entry.producer_id,
            "first_offset": entry.first_offset,
            "last_offset": entry.last_offset,
            "last_stable_offset": entry.last_stable_offset,
        }
