"""Producer epochs in each state of the transaction coordinator. `tv` is the transaction version.

Apache Kafka: `TransactionCoordinator` and `TransactionMetadata`. While markers are being written, its transition to the
completed state is pending, so its checks for a pending transition apply to `committing` and `aborting`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.coordinator.txn.records import transaction_record
from blumfeld.coordinator.txn.state import Transaction
from tests.coordinator.txn.harness import TIMEOUT_MS, Producer, TransactionHarness
from tests.epochs.table import Probe, relative, table

PRODUCER_ID = 7
MAX_EPOCH = 32767

STEPS: dict[str, Callable[[Producer], object]] = {
    "add": lambda producer: producer.add("orders-0").ok(),
    "commit": lambda producer: producer.commit().ok(),
    "abort": lambda producer: producer.abort().ok(),
    "resume": lambda producer: producer.ready(resume=True),
    "replace": lambda producer: producer.ready(),
    "time_out": lambda producer: producer.world.advance(2 * TIMEOUT_MS),
    "expire": lambda producer: producer.world.advance(8 * 24 * 3_600_000),
}
HISTORIES = {
    "empty": [],
    "resumed": ["resume"],
    "ongoing": ["add", "commit", "add"],
    "committing": ["add", "commit"],
    "aborting": ["add", "abort"],
    "committed": ["add", "commit"],
    "aborted": ["add", "abort"],
    "timed_out": ["resume", "add", "time_out"],
    "replaced": ["add", "commit", "replace"],
    "expired": ["expire"],
    # The following states start at the last epoch of the producer ID.
    "exhausted": [],
    "rotated": ["add", "commit"],
    "fenced_at_last_epoch": ["add", "time_out"],
}


def probe(state: str, tv: int, request: Callable[[Producer], Any]) -> Probe:
    """Prepare a state. A successful response is described by its epoch if it has one, or as `new_id`."""
    first_epoch = MAX_EPOCH - 1 if state in ("exhausted", "rotated", "fenced_at_last_epoch") else 5
    stored = transaction_record("ada", Transaction(PRODUCER_ID, producer_epoch=first_epoch - 1), tv)
    world = TransactionHarness([stored], version=tv, marks_at_once=state not in ("committing", "aborting"))
    producer = world.producer(client_version=tv if tv == 2 else 0).ready()
    for step in HISTORIES[state]:
        STEPS[step](producer)
    current = {"expired": first_epoch, "rotated": MAX_EPOCH}.get(state) or world.transaction().producer_epoch

    def send(epoch: int) -> int | str:
        producer.producer_id, producer.epoch = PRODUCER_ID, epoch
        result = request(producer)
        if result.error or getattr(result.response, "producer_id", -1) == -1:
            return int(result.error)
        if result.response.producer_id != PRODUCER_ID and result.response.producer_epoch == 0:
            return "new_id"
        return relative(result.response.producer_epoch, current)

    return Probe(current, send, lambda: (len(world.log), len(world.sent), dict(world.machine.transactions)))


@table(
    """
    state                        tv  | n-2          n-1          n            n+1          -1
    empty,replaced               1,2 | FENCED       FENCED       n+1*         FENCED       n+1*
    resumed                      1,2 | FENCED       n*           n+1*         FENCED       n+1*
    ongoing                      1,2 | CONCURRENT*  CONCURRENT*  CONCURRENT*  CONCURRENT*  CONCURRENT*
    committing,aborting          1,2 | CONCURRENT   CONCURRENT   CONCURRENT   CONCURRENT   CONCURRENT
    committed,aborted,timed_out  1   | FENCED       FENCED       n+1*         FENCED       n+1*
    committed,aborted,timed_out  2   | FENCED       n*           n+1*         FENCED       n+1*
    expired                      1,2 | new_id*      new_id*      new_id*      new_id*      new_id*
    """,
    "InitProducerId.producer_epoch",
)
def init_producer_id(state: str, tv: int) -> Probe:
    """A new producer sends -1. Any epoch aborts an ongoing transaction, and is checked when the client retries."""
    return probe(state, tv, lambda producer: producer.initialize(resume=producer.epoch != -1))


@table(
    """
    state                           tv  | n-2         n-1         n           n+1         -1
    empty,resumed,replaced,ongoing  1,2 | FENCED      FENCED      ok*         FENCED      FENCED
    committed,aborted,timed_out     1,2 | FENCED      FENCED      ok*         FENCED      FENCED
    committing,aborting             1,2 | CONCURRENT  CONCURRENT  CONCURRENT  CONCURRENT  CONCURRENT
    expired                         1,2 | BAD_ID      BAD_ID      BAD_ID      BAD_ID      BAD_ID
    """,
    "AddPartitionsToTxn.transactions.producer_epoch",
)
def add_partitions(state: str, tv: int) -> Probe:
    return probe(state, tv, lambda producer: producer.add("orders-1"))


@table(
    """
    state                        tv  | n-2     n-1     n           n+1     -1
    ongoing                      1,2 | FENCED  FENCED  ok          FENCED  FENCED
    empty,resumed,replaced       1,2 | FENCED  FENCED  ABORTABLE   FENCED  FENCED
    committed,aborted,timed_out  1,2 | FENCED  FENCED  ABORTABLE   FENCED  FENCED
    committing,aborting          1,2 | FENCED  FENCED  CONCURRENT  FENCED  FENCED
    expired                      1,2 | BAD_ID  BAD_ID  BAD_ID      BAD_ID  BAD_ID
    """,
    "AddPartitionsToTxn.transactions.producer_epoch",
)
def verify_partitions(state: str, tv: int) -> Probe:
    return probe(state, tv, lambda producer: producer.verify("orders-0"))


@table(
    """
    tv   state                   action       | n-2         n-1         n           n+1         -1          32766
    1    empty,resumed,replaced  commit,abort | FENCED      FENCED      BAD_STATE   FENCED      FENCED      FENCED
    1    ongoing                 commit,abort | FENCED      FENCED      ok*         FENCED      FENCED      FENCED
    1    committing,aborting     commit,abort | FENCED      FENCED      CONCURRENT  FENCED      FENCED      FENCED
    1    committed               commit       | FENCED      FENCED      ok          FENCED      FENCED      FENCED
    1    committed               abort        | FENCED      FENCED      BAD_STATE   FENCED      FENCED      FENCED
    1    aborted,timed_out       commit       | FENCED      FENCED      BAD_STATE   FENCED      FENCED      FENCED
    1    aborted,timed_out       abort        | FENCED      FENCED      ok          FENCED      FENCED      FENCED
    2    empty,resumed,replaced  commit       | FENCED      FENCED      BAD_STATE   FENCED      FENCED      FENCED
    2    empty,resumed,replaced  abort        | FENCED      FENCED      n+1*        FENCED      FENCED      FENCED
    2    ongoing                 commit,abort | FENCED      FENCED      n+1*        FENCED      FENCED      FENCED
    2    committing,aborting     commit,abort | CONCURRENT  CONCURRENT  CONCURRENT  CONCURRENT  CONCURRENT  CONCURRENT
    2    committed               commit       | FENCED      n           BAD_STATE   FENCED      FENCED      FENCED
    2    committed               abort        | FENCED      BAD_STATE   n+1*        FENCED      FENCED      FENCED
    2    aborted,timed_out       commit       | FENCED      BAD_STATE   BAD_STATE   FENCED      FENCED      FENCED
    2    aborted,timed_out       abort        | FENCED      n           n+1*        FENCED      FENCED      FENCED
    1,2  expired                 commit,abort | BAD_ID      BAD_ID      BAD_ID      BAD_ID      BAD_ID      BAD_ID
    """,
    "EndTxn.producer_epoch",
)
def end_txn(tv: int, state: str, action: str) -> Probe:
    return probe(state, tv, lambda producer: producer.end(committed=action == "commit"))


@table(
    """
    state              action | n-2     n-1     n          n+1
    committed,aborted  commit | FENCED  FENCED  BAD_STATE  FENCED
    committed,aborted  abort  | FENCED  FENCED  n+1*       FENCED
    """,
    "EndTxn.producer_epoch",
)
def end_txn_after_an_older_client(state: str, action: str) -> Probe:
    """Apache Kafka differs: it treats `n-1` as a retry, although the last transaction did not bump the epoch."""

    def end_with_version_2(producer: Producer) -> Any:
        producer.client_version = 2
        return producer.end(committed=action == "commit")

    return probe(state, 1, end_with_version_2)


@table(
    """
    state      action | 0       32765   32766      32767
    exhausted  abort  | FENCED  FENCED  new_id*    FENCED
    exhausted  init   | FENCED  FENCED  new_id*    FENCED
    rotated    commit | BAD_ID  BAD_ID  new_id     BAD_ID
    rotated    abort  | BAD_ID  BAD_ID  BAD_STATE  BAD_ID
    rotated    init   | FENCED  FENCED  new_id*    FENCED
    rotated    add    | BAD_ID  BAD_ID  BAD_ID     BAD_ID
    """,
    "EndTxn.producer_epoch",
    "InitProducerId.producer_epoch",
)
def last_epoch(state: str, action: str) -> Probe:
    """Requests carry the old producer ID.

    Apache Kafka differs: its check for exhaustion fails an InitProducerId with a wrong epoch as UNKNOWN_SERVER_ERROR.
    """
    requests: dict[str, Callable[[Producer], Any]] = {
        "commit": Producer.commit,
        "abort": Producer.abort,
        "init": lambda producer: producer.initialize(resume=True),
        "add": lambda producer: producer.add("orders-0"),
    }
    return probe(state, 2, requests[action])


@table(
    """
    state                          | -1
    exhausted,fenced_at_last_epoch | new_id*
    """
)
def new_producer_after_the_last_epoch(state: str) -> Probe:
    return probe(state, 1, Producer.initialize)
