"""The transaction coordinator's settings, read once from the broker configuration."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

UNLIMITED_TIMEOUT_MS = 2**31 - 1
"""The special timeout value of a two-phase commit transaction (KIP-939). Such a transaction never times out."""


class TransactionConfig(NamedTuple):
    """The transaction coordinator's settings, with Apache Kafka's defaults."""

    max_timeout_ms: int = 900_000
    id_expiration_ms: int = 7 * 24 * 60 * 60 * 1000
    abort_interval_ms: int = 10_000
    expiration_interval_ms: int = 3_600_000

    @classmethod
    def of(cls, config: Config) -> TransactionConfig:
        return cls(
            max_timeout_ms=config.int("transaction.max.timeout.ms"),
            id_expiration_ms=config.int("transactional.id.expiration.ms"),
            abort_interval_ms=config.int("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            expiration_interval_ms=config.int("transaction.remove.expired.transaction.cleanup.interval.ms"),
        )
