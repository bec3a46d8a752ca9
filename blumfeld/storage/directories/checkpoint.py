"""Encodes and decodes the small text files of a log directory: checkpoints, IDs and the clean shutdown marker.

This module does no I/O. As in Kafka, an empty checkpoint file is valid.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import lru_cache

from blumfeld.config.properties import parse_properties
from blumfeld.protocol.primitives import ZERO_UUID, uuid_from_text, uuid_to_text
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint

RECOVERY_POINTS = "recovery-point-offset-checkpoint"
LOG_START_OFFSETS = "log-start-offset-checkpoint"
HIGH_WATERMARKS = "replication-offset-checkpoint"
CLEANER_OFFSETS = "cleaner-offset-checkpoint"
CLEAN_SHUTDOWN = ".kafka_cleanshutdown"
META_PROPERTIES = "meta.properties"
PARTITION_METADATA = "partition.metadata"
LOCK = ".lock"

TopicPartition = tuple[str, int]


def encode_offsets(offsets: Mapping[TopicPartition, int]) -> bytes:
    """Encode an offset checkpoint: the version (0), the entry count, and `topic partition offset` lines."""
    lines = [f"{topic} {partition} {offset}" for (topic, partition), offset in sorted(offsets.items())]
    return "\n".join(["0", str(len(lines)), *lines, ""]).encode("utf-8")


def decode_offsets(data: bytes) -> dict[TopicPartition, int]:
    """Decode an offset checkpoint. Raise `MalformedCheckpoint` if it is invalid."""
    if not data.strip():
        return {}
    try:
        lines = data.decode("utf-8").split("\n")
        if int(lines[0]) != 0:
            raise MalformedCheckpoint(f"unsupported version {lines[0]} (expected 0)")
        count = int(lines[1])
        offsets: dict[TopicPartition, int] = {}
        for line in lines[2 : 2 + count]:
            topic, partition, offset = line.split()
            offsets[topic, int(partition)] = int(offset)
    except (IndexError, ValueError) as error:
        raise MalformedCheckpoint(f"invalid offset checkpoint: {error}") from error
    if len(offsets) != count:
        raise MalformedCheckpoint(f"expected {count} partitions but found {len(offsets)}")
    return offsets


def encode_clean_shutdown(broker_epoch: int) -> bytes:
    """Encode `.kafka_cleanshutdown`, which stores the broker's last epoch (KIP-966)."""
    return json.dumps({"version": 0, "brokerEpoch": broker_epoch}, separators=(",", ":")).encode("ascii")


def decode_clean_shutdown(data: bytes) -> int:
    """Return the broker epoch in `.kafka_cleanshutdown`.

    Return -1 if the file has no epoch, as with older Kafka versions.
    """
    try:
        content = json.loads(data)
    except ValueError:
        return -1
    epoch = content.get("brokerEpoch", -1) if isinstance(content, dict) else -1
    return epoch if isinstance(epoch, int) else -1


def encode_properties(values: Mapping[str, str]) -> bytes:
    """Encode a Java properties file. The names and values must not need escaping."""
    lines = ["#", *(f"{name}={value}" for name, value in sorted(values.items())), ""]
    return "\n".join(lines).encode("latin-1")


def decode_properties(data: bytes) -> dict[str, str]:
    """Decode a Java properties file, stripping whitespace from the values."""
    return {name: value.strip() for name, value in parse_properties(data).items()}


def encode_partition_metadata(topic_id: bytes) -> bytes:
    """Encode `partition.metadata`, which stores the topic ID of a partition directory (KIP-516)."""
    return f"version: 0\ntopic_id: {uuid_to_text(topic_id)}".encode("ascii")


@lru_cache(maxsize=16)
def decode_partition_metadata(data: bytes) -> bytes | None:
    """Return the topic ID in `partition.metadata`, or None if the file is empty.

    The result is cached, because a topic's partitions are opened consecutively and have identical files.

    Raises:
        MalformedCheckpoint: The file is invalid.
    """
    if not data.strip():
        return None
    values = dict(line.split(":", 1) for line in data.decode("ascii", "replace").splitlines() if ":" in line)
    try:
        if int(values["version"]) != 0:
            raise MalformedCheckpoint(f"unsupported version {values['version'].strip()} (expected 0)")
        topic_id = uuid_from_text(values["topic_id"].strip())
    except (KeyError, ValueError) as error:
        raise MalformedCheckpoint(f"invalid partition.metadata: {error}") from error
    if topic_id == ZERO_UUID:
        raise MalformedCheckpoint("the topic id is zero")
    return topic_id
