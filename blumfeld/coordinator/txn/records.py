"""Build and decode `__transaction_state` records in the format of Apache Kafka 4.4.

Values are written as version 0 if transaction.version is 0, and otherwise as version 1, whose tagged fields hold the
previous and next producer IDs and the client's transaction version. As an exception, a transaction that started before
transaction.version was lowered to 0 is still written as version 1, because version 0 cannot hold the next producer ID.
Both versions are read, so a partition can move between Kafka and Blumfeld brokers.
"""

from __future__ import annotations

from blumfeld.coordinator.runtime.decision import LogRecord, decode_record
from blumfeld.coordinator.txn.state import Transaction, TransactionState
from blumfeld.protocol.messages.coordinator_log import encode_key, encode_value
from blumfeld.protocol.messages.transactions_log import RECORD_TYPES, TransactionLogKey, TransactionLogValue


def decode(key: bytes, value: bytes | None) -> LogRecord | None:
    """Decode a record, or return None if its type is unknown. Raise ProtocolError if it is malformed."""
    return decode_record(RECORD_TYPES, key, value)


def transaction_record(transactional_id: str, transaction: Transaction, transaction_version: int) -> LogRecord:
    """Return the state record of a transactional ID, in the format for the cluster's transaction.version."""
    by_topic: dict[str, list[int]] = {}
    for topic, partition in sorted(transaction.partitions):
        by_topic.setdefault(topic, []).append(partition)
    key = TransactionLogKey(transactional_id=transactional_id)
    value = TransactionLogValue(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_status=transaction.state,
        transaction_partitions=None
        if transaction.state is TransactionState.EMPTY
        else [TransactionLogValue.TransactionPartition(topic=t, partition_ids=p) for t, p in by_topic.items()],
        transaction_last_update_timestamp_ms=transaction.updated_ms,
        transaction_start_timestamp_ms=transaction.started_ms,
    )
    version = min(max(transaction_version, transaction.client_version), 1)
    if version:
        value.previous_producer_id = transaction.previous_producer_id
        value.next_producer_id = transaction.next_producer_id
        value.client_transaction_version = transaction.client_version
    return LogRecord(key, value, encode_key(key), encode_value(value, version))


def tombstone(transactional_id: str) -> LogRecord:
    """Return the tombstone that deletes a transactional ID."""
    key = TransactionLogKey(transactional_id=transactional_id)
    return LogRecord(key, None, encode_key(key), None)


def transaction_of(value: TransactionLogValue) -> Transaction:
    """Convert a record value to a `Transaction`."""
    return Transaction(
        producer_id=value.producer_id,
        previous_producer_id=value.previous_producer_id,
        next_producer_id=value.next_producer_id,
        producer_epoch=value.producer_epoch,
        timeout_ms=value.transaction_timeout_ms,
        state=TransactionState(value.transaction_status),
        partitions=frozenset(
            (topic.topic, partition)
            for topic in value.transaction_partitions or ()
            for partition in topic.partition_ids
        ),
        updated_ms=value.transaction_last_update_timestamp_ms,
        started_ms=value.transaction_start_timestamp_ms,
        client_version=value.client_transaction_version,
    )
