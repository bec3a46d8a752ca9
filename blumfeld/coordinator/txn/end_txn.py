"""Validate an EndTxn request and recognize retries.

A client that predates KIP-890 keeps its producer epoch across transactions, so its request is a retry if the
transaction is already complete. A KIP-890 client gets a new epoch at the end of each transaction, so its retry carries
the previous epoch.

If a client that predates KIP-890 ended the last transaction, the epoch was not bumped. A request with the previous
epoch then comes from a fenced producer, so this module rejects it. This differs from Apache Kafka, which accepts the
request as a retry and so gives the current producer's epoch to the fenced producer.
"""

from __future__ import annotations

from blumfeld.coordinator.txn.state import EPOCH_BUMP_VERSION, MAX_ISSUED_EPOCH, Transaction, TransactionState
from blumfeld.protocol.errors import ErrorCode

_OUTCOME = {TransactionState.COMPLETE_COMMIT: True, TransactionState.COMPLETE_ABORT: False}


def validate_end_txn(
    transaction: Transaction, producer_id: int, producer_epoch: int, *, committed: bool, client_version: int
) -> ErrorCode | None:
    """Validate an EndTxn request, and return None if the transaction should be ended.

    Otherwise return the error code for the response. That code is NONE if the request is a retry of one that has
    succeeded.
    """
    if client_version < EPOCH_BUMP_VERSION:
        return _validate_without_epoch_bump(transaction, producer_id, producer_epoch, committed=committed)
    return _validate_with_epoch_bump(transaction, producer_id, producer_epoch, committed=committed)


def _validate_without_epoch_bump(
    transaction: Transaction, producer_id: int, producer_epoch: int, *, committed: bool
) -> ErrorCode | None:
    if transaction.producer_id != producer_id:
        return ErrorCode.INVALID_PRODUCER_ID_MAPPING
    if transaction.producer_epoch != producer_epoch:
        return ErrorCode.PRODUCER_FENCED
    if transaction.is_prepared:
        return ErrorCode.CONCURRENT_TRANSACTIONS
    return None if transaction.state is TransactionState.ONGOING else _validate_retry(transaction, committed=committed)


def _validate_with_epoch_bump(
    transaction: Transaction, producer_id: int, producer_epoch: int, *, committed: bool
) -> ErrorCode | None:
    """Validate an EndTxn request from a client whose epoch is bumped with each transaction (KIP-890).

    An abort is valid even if no transaction is open, because the client cannot always know whether one is.
    """
    if transaction.is_prepared:
        # Checked first, because the producer may already use its next producer ID.
        return ErrorCode.CONCURRENT_TRANSACTIONS
    has_new_id = (
        transaction.previous_producer_id == producer_id
        and producer_epoch == MAX_ISSUED_EPOCH
        and transaction.producer_epoch == 0
    )
    if transaction.producer_id != producer_id and not has_new_id:
        return ErrorCode.INVALID_PRODUCER_ID_MAPPING
    was_bumped = transaction.client_version >= EPOCH_BUMP_VERSION and transaction.producer_epoch == producer_epoch + 1
    if transaction.state in _OUTCOME and (has_new_id or was_bumped):
        return _validate_retry(transaction, committed=committed)
    if transaction.producer_epoch != producer_epoch:
        return ErrorCode.PRODUCER_FENCED
    can_end = transaction.state is TransactionState.ONGOING or not committed
    return None if can_end else ErrorCode.INVALID_TXN_STATE


def _validate_retry(transaction: Transaction, *, committed: bool) -> ErrorCode:
    return ErrorCode.NONE if _OUTCOME.get(transaction.state) is committed else ErrorCode.INVALID_TXN_STATE
