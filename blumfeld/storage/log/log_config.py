"""Defines the parsed configuration of one log. Its values are plain attributes, so hot paths can read them quickly.

The fields are named after Kafka's topic configs, with `_` instead of `.`, except for those in `BROKER_PROPERTIES`. A
`LogConfig` is immutable: a config change replaces it through `Log.update_config`.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Any, Final

from blumfeld.protocol.compression import DEFAULT_DECOMPRESSED_BYTES, MAX_DECOMPRESSED_BYTES, Codec

FOREVER: Final = 2**63 - 1
NO_RECORD_SIZE_LIMIT: Final = 2**31 - 9


@dataclass(frozen=True, slots=True)
class LogConfig:
    """The configuration of one log. As in Kafka, -1 disables a retention limit."""

    cleanup_policy: tuple[str, ...] = ("delete",)
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_type: str = "producer"
    compression_zstd_level: int = 3
    delete_retention_ms: int = 86_400_000
    file_delete_delay_ms: int = 60_000
    flush_messages: int = FOREVER
    flush_ms: int = FOREVER
    index_interval_bytes: int = 4096
    max_compaction_lag_ms: int = FOREVER
    max_decompressed_message_bytes: int = NO_RECORD_SIZE_LIMIT
    max_message_bytes: int = 1_048_588
    message_timestamp_after_max_ms: int = 3_600_000
    message_timestamp_before_max_ms: int = FOREVER
    message_timestamp_type: str = "CreateTime"
    min_cleanable_dirty_ratio: float = 0.5
    min_compaction_lag_ms: int = 0
    preallocate: bool = False
    retention_bytes: int = -1
    retention_ms: int = 604_800_000
    segment_bytes: int = 1_073_741_824
    segment_index_bytes: int = 10_485_760
    segment_jitter_ms: int = 0
    segment_ms: int = 604_800_000
    max_decompressed_bytes: int | None = None
    producer_id_expiration_ms: int = 86_400_000
    validate_records: bool = True
    verify_transactions: bool = False

    # These values follow from the others. They are stored because every append reads them.
    compact: bool = field(init=False, repr=False)
    """Whether the log is compacted, which requires every record to have a key."""
    log_append_time: bool = field(init=False, repr=False)
    """Whether the broker sets the timestamp of each batch to its append time."""
    produce_decompression_limit: int = field(init=False, repr=False)
    """The decompressed size up to which a produced batch is accepted. Unless set, it follows max.message.bytes."""
    roll_ms: int = field(init=False, repr=False)
    """The maximum age of the active segment. For compacted logs, max.compaction.lag.ms caps it (KIP-354)."""

    def __post_init__(self) -> None:
        compact, lag_ms = "compact" in self.cleanup_policy, self.max_compaction_lag_ms
        limit = self.max_decompressed_bytes
        if limit is None:
            limit = min(max(self.max_message_bytes, DEFAULT_DECOMPRESSED_BYTES), MAX_DECOMPRESSED_BYTES)
        object.__setattr__(self, "compact", compact)
        object.__setattr__(self, "log_append_time", self.message_timestamp_type == "LogAppendTime")
        object.__setattr__(self, "produce_decompression_limit", limit)
        object.__setattr__(self, "roll_ms", lag_ms if compact and 0 < lag_ms < self.segment_ms else self.segment_ms)

    @property
    def delete(self) -> bool:
        """Whether old segments are deleted by time and size."""
        return "delete" in self.cleanup_policy

    @property
    def limits_record_size(self) -> bool:
        """Whether the records of compressed batches have a size limit, which requires decompressing them."""
        return self.max_decompressed_message_bytes < NO_RECORD_SIZE_LIMIT

    @property
    def read_decompression_limit(self) -> int:
        """The decompressed size up to which a stored batch is read. It may have been accepted under a higher limit."""
        if self.max_decompressed_bytes is not None and not self.validate_records:
            return self.max_decompressed_bytes  # Nothing else limits a batch that was stored without a check.
        return max(self.produce_decompression_limit, MAX_DECOMPRESSED_BYTES)

    def compression_level(self, codec: int) -> int | None:
        """Return the configured compression level for a codec, or None if the codec has no levels."""
        return {
            Codec.GZIP: self.compression_gzip_level,
            Codec.LZ4: self.compression_lz4_level,
            Codec.ZSTD: self.compression_zstd_level,
        }.get(Codec(codec))

    @classmethod
    def from_topic(cls, values: Mapping[str, Any]) -> LogConfig:
        """Build a log config from parsed values keyed by property name. None selects the field's default.

        Raises KeyError if a field matches no property.
        """
        given: dict[str, Any] = {}
        for name in _NAMES:
            value = values[BROKER_PROPERTIES.get(name, name.replace("_", "."))]
            if value is not None:
                given[name] = tuple(value) if isinstance(value, list) else value
        return cls(**given)


_NAMES: Final = tuple(declared.name for declared in fields(LogConfig) if declared.init)
DECOMPRESSION_LIMIT: Final = "blumfeld.max.decompressed.bytes"
BROKER_PROPERTIES: Final = {
    "max_decompressed_bytes": DECOMPRESSION_LIMIT,
    "producer_id_expiration_ms": "producer.id.expiration.ms",
    "validate_records": "blumfeld.validate.records",
    "verify_transactions": "transaction.partition.verification.enable",
}
"""The fields that a topic cannot override, each with the broker property that supplies it."""
