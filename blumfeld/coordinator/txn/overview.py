"""Build DescribeTransactions and ListTransactions results (KIP-664, KIP-994, KIP-1152)."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.txn.state import TransactionState
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_transactions import DescribeTransactionsResponse
from blumfeld.protocol.messages.list_transactions import ListTransactionsResponse

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from blumfeld.coordinator.txn.state import Transaction

State = DescribeTransactionsResponse.TransactionState

STATES = {state.title: state for state in TransactionState}


class Filters(NamedTuple):
    """The filters of a ListTransactions request. The defaults match every transaction."""

    states: Collection[TransactionState] | None = None
    """The transaction states to match, or None to match all states.

    A filter with only unknown state names is empty and matches nothing.
    """
    producer_ids: Collection[int] = ()
    longer_than_ms: int = -1
    """The duration that a transaction must exceed, or -1 for any duration."""


def describe(transactional_id: str, transaction: Transaction | None) -> State:
    """Describe a transactional ID, including the partitions of its open or prepared transaction."""
    if transaction is None:
        return describe_error(transactional_id, ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)
    by_topic: dict[str, list[int]] = {}
    for topic, partition in sorted(transaction.partitions):
        by_topic.setdefault(topic, []).append(partition)
    return State(
        error_code=ErrorCode.NONE,
        transactional_id=transactional_id,
        transaction_state=transaction.state.title,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_start_time_ms=transaction.started_ms,
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        topics=[State.Topic(topic=topic, partitions=partitions) for topic, partitions in by_topic.items()],
    )


def describe_error(transactional_id: str, error: ErrorCode) -> State:
    """Return the DescribeTransactions error result for one transactional ID."""
    return State(
        error_code=error,
        transactional_id=transactional_id,
        transaction_state="",
        transaction_timeout_ms=0,
        transaction_start_time_ms=0,
        producer_id=0,
        producer_epoch=0,
        topics=[],
    )


def list_transactions(
    transactions: Mapping[str, Transaction], filters: Filters, now_ms: int
) -> Iterator[ListTransactionsResponse.TransactionState]:
    """Yield the transactions that match the filters."""
    states, producer_ids, longer_than_ms = filters
    for transactional_id, transaction in transactions.items():
        if states is not None and transaction.state not in states:
            continue
        if producer_ids and transaction.producer_id not in producer_ids:
            continue
        if longer_than_ms >= 0 and now_ms - transaction.started_ms <= longer_than_ms:
            continue
        yield ListTransactionsResponse.TransactionState(
            transactional_id=transactional_id,
            producer_id=transaction.producer_id,
            transaction_state=transaction.state.title,
        )
